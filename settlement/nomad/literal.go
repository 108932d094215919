package nomad

import "strings"

// DollarMeta is the key of the job's metadata whose value is "$".
const DollarMeta = "joule_dollar"

// LiteralArg protects text in a task's config, which Nomad evaluates as an HCL template. HCL's
// own escape, "$${", is ambiguous after another "$", so each sign becomes an expression.
func LiteralArg(text string) string {
	if !strings.Contains(text, "${") && !strings.Contains(text, "%{") {
		return text
	}
	return strings.NewReplacer("$", `${"$"}`, "%", `${"%"}`).Replace(text)
}

// LiteralEnv protects a variable's value. Nomad has no escape there, but it replaces in one pass,
// so a "$" that comes from another variable begins no new reference.
func LiteralEnv(text string) string {
	return strings.ReplaceAll(text, "${", "${NOMAD_META_"+DollarMeta+"}{")
}

// ArgText is the inverse of LiteralArg.
func ArgText(arg string) string {
	return strings.NewReplacer(`${"$"}`, "$", `${"%"}`, "%").Replace(arg)
}

// EnvText is the inverse of LiteralEnv.
func EnvText(value string) string {
	return strings.ReplaceAll(value, "${NOMAD_META_"+DollarMeta+"}{", "${")
}
