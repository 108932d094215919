package ledger

import "slices"

// command describes the command type C. Only apply is required: by default a command is for
// operators and needs a quorum, so a new one is safe until somebody decides otherwise.
// Journals replay by brief, needs, when, value and a cashier among givers: after a release, only a Revision may change them.
type command[C any] struct {
	apply   func(*Ledger, *C) Result         // carries it out, once per key (rule M7)
	keyless func(*Ledger, string, *C) Result // replaces apply for a command without a key, and refuses one
	least   func() Command                   // see NewCommand; nil: the zero value
	once    CommandKind                      // the kind of BookOnce that can hold it
	brief   bool                             // its key expires unless it is in an Order: see Forget

	needs sensitivity                    // needsNothing suits the servers' own commands, and those in which no money changes its owner
	when  func(*Ledger, *Order, *C) bool // limits needs to some orders; for the others, value decides
	value func(*Ledger, *C) NUSD         // the most that it moves or creates; up to the policy's limit, a signature replaces the quorum

	givers                 []Role // see Description for these
	words, setting, pasted string
}

// Description is what other packages need to know about a kind of command.
type Description struct {
	// Givers are the roles besides operators that give the command. The ledger takes a cashier's
	// command only if it is listed here. server/access_table.go decides who may call a procedure.
	Givers []Role
	// Words is a text/template that package order executes on the command.
	Words string
	// Setting names the rule that the command sets, if any. Words then gives the rule's values.
	Setting string
	// Pasted names the field, if any, that the server checks for invisible characters.
	Pasted string

	MayNeedSignature bool
	Bookable         bool // it can be in a BookOnce
}

// DescriptionOf returns the description of a command's kind, or the zero value for an unknown kind.
func DescriptionOf(cmd Command) Description {
	d := typeOf(cmd).Description
	d.Givers = slices.Clone(d.Givers)
	return d
}

// commandType is a command[C] whose functions take any Command. Each function may be nil.
type commandType struct {
	Description
	create  func() Command
	keyed   func(*Ledger, Command) Result
	keyless func(*Ledger, string, Command) Result
	once    CommandKind
	brief   bool
	needs   sensitivity
	when    func(*Ledger, *Order, Command) bool
	value   func(*Ledger, Command) NUSD
}

// describer is a row of descriptions.
type describer interface{ commandType() commandType }

func (c command[C]) commandType() commandType {
	t := commandType{create: c.least, once: c.once, brief: c.brief, needs: c.needs}
	t.Description = Description{Givers: c.givers, Words: c.words, Setting: c.setting, Pasted: c.pasted, Bookable: c.once != 0}
	if c.least == nil {
		t.create = func() Command { return any(new(C)).(Command) }
	}
	if c.apply != nil {
		t.keyed = func(l *Ledger, cmd Command) Result { return c.apply(l, any(cmd).(*C)) }
		t.MayNeedSignature = c.needs != needsNothing || c.when != nil
	}
	if c.keyless != nil {
		t.keyless = func(l *Ledger, key string, cmd Command) Result { return c.keyless(l, key, any(cmd).(*C)) }
	}
	if c.when != nil {
		t.when = func(l *Ledger, o *Order, cmd Command) bool { return c.when(l, o, any(cmd).(*C)) }
	}
	if c.value != nil {
		t.value = func(l *Ledger, cmd Command) NUSD { return c.value(l, any(cmd).(*C)) }
	}
	return t
}

// variant describes a kind that shares its type and description with a lower kind.
type variant struct {
	of    CommandKind
	least func() Command
}

func (v variant) commandType() commandType { return commands[v.of].from(v.least) }

// commands has every kind of command. It is filled in init, because bookOnce refers to it.
var commands [KindLast + 1]commandType

func init() {
	for kind, d := range descriptions() {
		if d != nil {
			commands[kind] = d.commandType()
		}
	}
	registerExtraCommands()
}

// from is for a kind that shares its type with another.
func (t commandType) from(create func() Command) commandType {
	t.create = create
	return t
}

// typeOf returns what there is to know of a command; nothing of none.
func typeOf(cmd Command) *commandType {
	if cmd != nil {
		if kind := cmd.Kind(); kind <= KindLast {
			return &commands[kind]
		}
	}
	return &commands[0]
}

// NewCommand returns the least command of a kind, to read one into; nil if this
// version doesn't know the kind.
func NewCommand(kind CommandKind) Command {
	if kind > KindLast || commands[kind].create == nil {
		return nil
	}
	return commands[kind].create()
}
