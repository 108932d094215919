package ledger

// OpenPool makes the pool of a job's group before its first lease, so that gateways know its
// service while Nomad has started no task. A pool that exists stays as it is. Result.ID is the
// pool.
type OpenPool struct {
	Namespace, Job, Group string
	Slots                 uint16 // 0: it sleeps until a SizePool
}

func (*OpenPool) Kind() CommandKind { return KindOpenPool }

func (c *OpenPool) Fields(f *Fields) {
	f.Text("namespace", &c.Namespace)
	f.Text("job", &c.Job)
	f.Text("group", &c.Group)
	Num(f, "slots", &c.Slots)
}

// PoolOpened records a pool that has no member yet.
type PoolOpened struct {
	Pool       PoolID
	Customer   CustomerID
	Job, Group string
	Slots      uint16
}

func (*PoolOpened) Kind() EntryKind { return EntryPoolOpened }

func (p *PoolOpened) Fields(f *Fields) {
	Num(f, "pool", &p.Pool)
	Num(f, "customer", &p.Customer)
	f.Text("job", &p.Job)
	f.Text("group", &p.Group)
	Num(f, "slots", &p.Slots)
}

func (l *Ledger) openPool(c *OpenPool) Result {
	var ck check
	ck.text("namespace", c.Namespace, NomadNameBytesMax)
	ck.text("job", c.Job, NomadNameBytesMax)
	ck.text("group", c.Group, NomadNameBytesMax)
	ck.within("slots", uint64(c.Slots), 0, PoolSlotsMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	id, customer := l.PoolOfGroup(c.Namespace, c.Job, c.Group)
	switch {
	case customer == 0:
		return refuse(CodeNotFound, "namespace %q belongs to no customer", c.Namespace)
	case id != 0:
		return Result{ID: uint64(id)}
	}
	job, ok := jobNamed(l, customer, c.Job)
	if !ok {
		job = addJob(l, customer, c.Job)
	}
	id = addPool(l, uint32(job), c.Group)
	row := l.pools.edit(int(id))
	row.slots, row.sized = c.Slots, c.Slots == 0
	l.note(&PoolOpened{Pool: id, Customer: customer, Job: c.Job, Group: c.Group, Slots: c.Slots})
	return Result{ID: uint64(id)}
}

// PoolOfGroup returns the pool of a job's group and the customer who has the namespace; each is
// 0 where there is none.
func (l *Ledger) PoolOfGroup(namespace, job, group string) (PoolID, CustomerID) {
	customer, ok := customerOf(l, namespace)
	if !ok {
		return 0, 0
	}
	if number, ok := jobNamed(l, customer, job); ok {
		if id, ok := poolNamed(l, uint32(number), group); ok {
			return id, customer
		}
	}
	return 0, customer
}
