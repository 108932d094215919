package ledger

// SuspendSupplier refuses new leases on a supplier's hosts, and stops its payouts (rule H7). Open leases go on.
type SuspendSupplier struct{ Supplier, Why string }

// Kind implements Command.
func (*SuspendSupplier) Kind() CommandKind { return KindSuspendSupplier }

// Fields implements Command.
func (c *SuspendSupplier) Fields(f *Fields) {
	f.Text("supplier", &c.Supplier)
	f.Text("why", &c.Why)
}

// ResumeSupplier ends a suspension.
type ResumeSupplier struct{ Supplier string }

// Kind implements Command.
func (*ResumeSupplier) Kind() CommandKind { return KindResumeSupplier }

// Fields implements Command.
func (c *ResumeSupplier) Fields(f *Fields) { f.Text("supplier", &c.Supplier) }

// checkedSupplier ends a command's checks by finding its supplier.
func (l *Ledger) checkedSupplier(ck *check, name string) (SupplierID, Result) {
	ck.name("supplier", name)
	if res, ok := ck.result(); !ok {
		return 0, res
	}
	id, ok := supplierNamed(l, name)
	if !ok {
		return 0, refuse(CodeNotFound, "supplier %q not found", name)
	}
	return id, Result{}
}

func (l *Ledger) suspendSupplier(c *SuspendSupplier) Result {
	var ck check
	ck.text("why", c.Why, WhyBytesMax)
	id, res := l.checkedSupplier(&ck, c.Supplier)
	if res.Code != CodeOK {
		return res
	}
	if res := l.checkFollows(RevisionDollars); res.Code != CodeOK {
		return res
	}
	l.suppliers.edit(int(id)).suspended = true
	return Result{}
}

func (l *Ledger) resumeSupplier(c *ResumeSupplier) Result {
	id, res := l.checkedSupplier(new(check), c.Supplier)
	if res.Code == CodeOK {
		l.suppliers.edit(int(id)).suspended = false
	}
	return res
}

// Suspended reports whether a supplier is suspended.
func (l *Ledger) Suspended(id SupplierID) bool {
	return l.suppliers.has(int(id)) && l.suppliers.get(int(id)).suspended
}

func (l *Ledger) checkNotSuspended(id SupplierID) Result {
	if !l.Suspended(id) {
		return Result{}
	}
	return refuse(CodeClosed, "supplier %q is suspended: an operator must resume it first", l.supplierName(id))
}
