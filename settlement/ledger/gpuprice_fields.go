package ledger

// An offer or lease with GPU models is written as the command without them, with its kind, and
// then the models. So a new dimension needs no further kinds for them.

func (c *SetOffer) modelFields(f *Fields) {
	plain := c.withoutModels()
	nested(f, &plain, KindSetModelOffer)
	if f.In != nil {
		*c = *plain
		c.GPUPrices = new([]GPUPrice)
	}
	List(f, "gpu_prices", c.GPUPrices)
}

func (c SetOffer) withoutModels() *SetOffer {
	c.GPUPrices = nil
	return &c
}

func (c *OpenLease) modelFields(f *Fields) {
	plain := c.withoutModels()
	nested(f, &plain, KindOpenModelLease)
	if f.In != nil {
		*c = *plain
	}
	at := f.offset()
	f.Texts("cards", &c.Cards)
	if len(c.Cards) == 0 {
		f.fail("cards", at, "must not be empty")
	}
}

func (c OpenLease) withoutModels() *OpenLease {
	c.Cards = nil
	return &c
}

// nested lists the kind and fields of a command inside one of the kind outer.
func nested[C Command](f *Fields, cmd *C, outer CommandKind) {
	kind, at := (*cmd).Kind(), f.offset()
	Num(f, "kind", &kind)
	if f.In != nil {
		read, ok := NewCommand(kind).(C)
		if !ok || kind == outer || kind == KindOpenCappedLease || kind == KindOpenStandbyCappedLease { // a cap is always outermost
			f.In.FailUnknown("kind", at, uint64(kind))
			return
		}
		*cmd = read
	}
	(*cmd).Fields(f)
}
