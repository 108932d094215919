package services

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// Address returns a service's name below the gateways' domain: GROUP.JOB.NAMESPACE, each as
// a DNS label.
func Address(group, job, namespace string) string {
	return label(group) + "." + label(job) + "." + label(namespace)
}

// FlatAddress returns a service's name as one DNS label, GROUP--JOB--NAMESPACE, so that a
// certificate for *.DOMAIN covers it. If a part contains "--", that form is ambiguous, and
// the label is made from GROUP.JOB.NAMESPACE.
func FlatAddress(group, job, namespace string) string {
	parts := []string{label(group), label(job), label(namespace)}
	for _, p := range parts {
		if strings.Contains(p, "--") { // it might be another service's
			return label(strings.Join(parts, "."))
		}
	}
	return label(strings.Join(parts, "--"))
}

// label turns a name into a DNS label. A valid label stays as it is. Otherwise invalid
// characters become hyphens, and 8 hex digits of the name's SHA-256 keep similar names
// apart.
func label(name string) string {
	const most, digits = 63, 8
	fits := strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z' || r >= '0' && r <= '9' || r == '-':
			return r
		case r >= 'A' && r <= 'Z':
			return r - 'A' + 'a'
		}
		return '-'
	}, name)
	fits = strings.Trim(fits, "-")
	if fits == name && name != "" && len(name) <= most {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	fits = strings.TrimRight(fits[:min(len(fits), most-digits-1)], "-")
	return strings.TrimLeft(fits+"-", "-") + hex.EncodeToString(sum[:digits/2])
}
