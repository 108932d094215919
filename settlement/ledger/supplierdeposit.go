package ledger

// SupplierDeposit brings JOULE that was withdrawn back in, once for its reference: external → supplier.
type SupplierDeposit struct {
	Supplier string
	Amount   NJ
	Ref      string
}

func (*SupplierDeposit) Kind() CommandKind { return KindSupplierDeposit }

func (c *SupplierDeposit) Fields(f *Fields) {
	f.Text("supplier", &c.Supplier)
	Num(f, "amount", &c.Amount)
	f.Text("ref", &c.Ref)
}

func (l *Ledger) supplierDeposit(c *SupplierDeposit) Result {
	var ck check
	ck.name("supplier", c.Supplier)
	ck.amount("amount", int64(c.Amount))
	ck.text("ref", c.Ref, RefBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	to, res := l.payer(PartySupplier, c.Supplier, JOULE, 0)
	if res.Code != CodeOK {
		return res
	}
	return l.once("payment", c.Ref, func() Result {
		if out := l.balance(externalJoule); int64(c.Amount) > out {
			return refuse(CodeInsufficient, "amount is %s, but only %s that was withdrawn can come back", money(int64(c.Amount), JOULE), money(out, JOULE))
		}
		l.transfer(&Transfer{Debit: externalJoule, Credit: to, Amount: int64(c.Amount), Reason: ReasonDeposit, Ref: c.Ref})
		return Result{}
	})
}
