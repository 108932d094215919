package ledger

import "crypto/sha256"

// scopedKey is an idempotency key with its giver (rule M7).
type scopedKey struct {
	giver  string // "": the servers themselves
	given  string
	stored string // in the table of keys
}

// scopedPrefix begins a stored key that has a scope. It isn't UTF-8, so no key from before
// RevisionScopedKeys has it.
const scopedPrefix = "\xfe"

// scopeKey returns a key as the rules in force store it. Before RevisionScopedKeys all givers share one scope.
// In a shared scope, one person can use a key first, and so make another's command fail.
func (l *Ledger) scopeKey(giver, key string) scopedKey {
	if !l.follows(RevisionScopedKeys) {
		return scopedKey{giver: giver, given: key, stored: key}
	}
	const hashBytes = 24
	var f Fields
	f.Text("giver", &giver)
	f.Text("key", &key)
	sum := sha256.Sum256(f.Out)
	return scopedKey{giver: giver, given: key, stored: scopedPrefix + string(sum[:hashBytes])}
}

// giverOf returns the person who chose a command's key, or "" for the servers' own commands.
func giverOf(cmd Command) string {
	switch c := cmd.(type) {
	case *Order:
		return c.By
	case *CreateSignInLink:
		return c.Person
	case *StartWebSession:
		return c.Person
	case *EndWebSessions:
		return c.Person
	}
	return ""
}

// storedKeyOf returns an order's key as it was stored when the order was given.
func (l *Ledger) storedKeyOf(id OrderID, r *OrderRecord) string {
	if l.hasSharedKey(id) {
		return r.Key
	}
	return l.scopeKey(r.By, r.Key).stored
}

func (l *Ledger) hasSharedKey(id OrderID) bool {
	return !l.follows(RevisionScopedKeys) || id <= l.orders.shared
}

// earlierResult returns what came of a key, if its giver has used it. A key from before RevisionScopedKeys
// still answers a repeat of its command. It refuses other values only to a person who may have given it.
func (l *Ledger) earlierResult(key scopedKey, input *InputHash) (Result, bool) {
	res, found := l.remembered(key.stored, key.given, input)
	if found || !l.follows(RevisionScopedKeys) {
		return res, found
	}
	// A server that didn't know the others' versions yet has sent the command without its giver.
	res, found = l.remembered(l.scopeKey("", key.given).stored, key.given, input)
	if found && res.Code != CodeConflict {
		return res, true
	}
	res, found = l.remembered(key.given, key.given, input)
	if !found || res.Code != CodeConflict {
		return res, found
	}
	owner, named := l.orders.sharedKeyGivers[key.given]
	if key.giver == "" || named && owner != key.giver {
		return Result{}, false
	}
	return res, true
}

// Answered reports whether the ledger would answer an order from what it remembers of its key.
func (l *Ledger) Answered(key string, o *Order) bool {
	input := hashInput(new(Fields), o.Command)
	_, found := l.earlierResult(l.scopeKey(o.By, key), &input)
	return found
}
