package joulev1

import "strings"

// The token of an invited gateway is named gateway.SUFFIX.NAME. The ledger never reuses a token's name, so
// the suffix lets a new machine take a removed gateway's name.
const gatewayTokenPrefix = "gateway."

// GatewayTokenName returns the name for an invited gateway's token. The suffix has no dot.
func GatewayTokenName(gateway, suffix string) string {
	return gatewayTokenPrefix + suffix + "." + gateway
}

// GatewayOfToken is the inverse of GatewayTokenName.
func GatewayOfToken(tokenName string) (gateway string, invited bool) {
	rest, hasPrefix := strings.CutPrefix(tokenName, gatewayTokenPrefix)
	suffix, gateway, hasName := strings.Cut(rest, ".")
	return gateway, hasPrefix && hasName && len(suffix) == GatewayTokenSuffixLen && suffix == strings.ToUpper(suffix)
}

// GatewayTokenSuffixLen is the length of the suffix, which has capitals and digits.
const GatewayTokenSuffixLen = 6
