"""Writes a tiny Llama model with random weights to the GGUF file that the argument names."""
import sys

import gguf
import numpy as np

WIDTH, HIDDEN, HEADS = 64, 128, 4
tokens = ["<unk>", "<s>", "</s>"] + [f"<0x{b:02X}>" for b in range(256)] + ["▁" + w for w in "one two three four".split()]
kinds = [gguf.TokenType.UNKNOWN] + 2 * [gguf.TokenType.CONTROL] + 256 * [gguf.TokenType.BYTE] + 4 * [gguf.TokenType.NORMAL]

w = gguf.GGUFWriter(sys.argv[1], "llama")
w.add_context_length(2048)
w.add_embedding_length(WIDTH)
w.add_block_count(1)
w.add_feed_forward_length(HIDDEN)
w.add_head_count(HEADS)
w.add_layer_norm_rms_eps(1e-5)
w.add_tokenizer_model("llama")
w.add_token_list(tokens)
w.add_token_scores([0.0] * len(tokens))
w.add_token_types(kinds)

random = np.random.default_rng(1)
shapes = {"token_embd": (len(tokens), WIDTH), "output": (len(tokens), WIDTH), "output_norm": (WIDTH,),
          "blk.0.attn_norm": (WIDTH,), "blk.0.ffn_norm": (WIDTH,), "blk.0.ffn_down": (WIDTH, HIDDEN),
          "blk.0.ffn_gate": (HIDDEN, WIDTH), "blk.0.ffn_up": (HIDDEN, WIDTH)}
shapes.update({f"blk.0.attn_{name}": (WIDTH, WIDTH) for name in ("q", "k", "v", "output")})
for name, shape in shapes.items():
    values = random.standard_normal(shape).astype(np.float32)
    if name == "output":  # it only ever says the four words
        values[:-4] = 0
        values[-2:] = -values[-4:-2]
    w.add_tensor(name + ".weight", values)
w.write_header_to_file()
w.write_kv_data_to_file()
w.write_tensors_to_file()
w.close()
