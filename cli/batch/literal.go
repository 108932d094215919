package batch

import "strings"

// dollarMeta is the key of the job's metadata whose value is "$".
const dollarMeta = "joule_dollar"

// literalArg protects text in a task's config, which Nomad evaluates as an HCL template. HCL's
// own escape, "$${", is ambiguous after another "$", so each sign becomes an expression.
func literalArg(text string) string {
	if !strings.Contains(text, "${") && !strings.Contains(text, "%{") {
		return text
	}
	return strings.NewReplacer("$", `${"$"}`, "%", `${"%"}`).Replace(text)
}

// literalEnv protects a variable's value. Nomad has no escape there, but it replaces in one pass,
// so a "$" that comes from another variable begins no new reference.
func literalEnv(text string) string {
	return strings.ReplaceAll(text, "${", "${NOMAD_META_"+dollarMeta+"}{")
}
