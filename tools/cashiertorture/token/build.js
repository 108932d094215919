// Writes the bytecode of two tokens: OpenZeppelin's published ERC-20, and the same with its Multicall.
const fs = require("fs");
const solc = require("solc");

const content = `pragma solidity ^0.8.0;
import "@openzeppelin/contracts/token/ERC20/presets/ERC20PresetMinterPauser.sol";
import "@openzeppelin/contracts/utils/Multicall.sol";
contract Token is ERC20PresetMinterPauser("Joule", "JOULE"), Multicall {}`;

const input = { language: "Solidity", sources: { token: { content } }, settings: { outputSelection: { token: { Token: ["evm.bytecode.object"] } } } };
const output = JSON.parse(solc.compile(JSON.stringify(input), { import: (path) => ({ contents: fs.readFileSync(require.resolve(path), "utf8") }) }));
if (!output.contracts) throw new Error(JSON.stringify(output.errors));

fs.writeFileSync("published.hex", require("@openzeppelin/contracts/build/contracts/ERC20PresetMinterPauser.json").bytecode);
fs.writeFileSync("multicall.hex", "0x" + output.contracts.token.Token.evm.bytecode.object);
