package overview

import (
	"context"
	"fmt"
	"slices"

	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/money"
)

// SupplierAlerts returns what endangers a supplier's earnings.
func (o *Overview) SupplierAlerts(ctx context.Context, name string) (*joulev1.ListAlertsResponse, error) {
	var s ledger.Supplier
	var stake ledger.Stake
	var account ledger.Account
	var anyOwed, suspended bool
	var funds string
	if err := o.src.Node.Read(ctx, func(l *ledger.Ledger) error {
		s, _ = l.Supplier(name)
		if s.ID == 0 {
			return missing("supplier", name)
		}
		stake, _ = l.Stake(s.ID)
		account, _ = l.AccountByName("supplier/"+name, ledger.JOULE)
		_, anyOwed = l.NextOwed(0)
		suspended, funds = l.Suspended(s.ID), payableWords(l, o.now(), s.ID)
		return nil
	}); err != nil {
		return nil, err
	}
	a := o.outageAlerts()
	hosts, err := o.hostAlerts(ctx, &a, s)
	if err != nil {
		return nil, err
	}
	o.unguardedHostsAlert(ctx, &a, name)
	o.outdatedRuncAlert(ctx, &a, name)
	o.faultyGPUAlert(ctx, &a, name)
	if suspended {
		a.add("supplier_suspended", critical, &joulev1.Target{Kind: "supplier", Supplier: name},
			name+" is suspended, so its hosts get no work and it gets no payouts.", suspensionAdvice(name))
	}
	if target := (&joulev1.Target{Kind: "stake", Supplier: name}); stake.Bonded < stake.Required {
		a.add("stake_short", critical, target, "The stake is "+amount(stake.Required-stake.Bonded, ledger.JOULE)+" short, so no host gets new work.", stakeAdvice(name))
	} else if n := hosts.states[hostStakeShort]; n > 0 {
		a.add("stake_short", warning, target, "The stake covers no further task, so "+count(n, "host gets", "hosts get")+" no new work.", stakeAdvice(name))
	}
	if err := o.unreachedHostsAlert(&a, s); err != nil {
		return nil, err
	}
	if err := o.faultAlerts(ctx, &a, s.ID); err != nil {
		return nil, err
	}
	if err := o.fineAlerts(ctx, &a, s); err != nil {
		return nil, err
	}
	if err := o.reportedAlerts(ctx, &a, s); err != nil {
		return nil, err
	}
	if err := o.heldPayoutAlerts(ctx, &a, ledger.PartySupplier, name); err != nil {
		return nil, err
	}
	if anyOwed {
		o.payAlert(ctx, &a, name, account.ID)
	}
	return a.response(hosts.summary(), funds), nil
}

func suspensionAdvice(supplier string) string {
	return "Only an operator can end that, with `joule supplier resume " + supplier + "`."
}

func (o *Overview) hostAlerts(ctx context.Context, a *alerts, s ledger.Supplier) (*fleet, error) {
	var all fleet
	var troubled [hostStates][]*host
	nodes, nomadErr := o.askNodes()(ctx)
	if nomadErr != nil {
		nodes = nil
		a.add("nomad_unreachable", warning, nil, nomadTrouble(nomadErr), "Host faults can't be shown meanwhile. Tell the operator if this persists.")
	}
	err := o.eachHost(ctx, s.ID, 0, nodes, func(_ *ledger.Ledger, h *host) bool {
		all.add(h)
		if hostWords[h.state].code != "" {
			troubled[h.state] = append(troubled[h.state], new(*h))
		}
		return true
	})
	for state, hosts := range troubled {
		words := hostWords[state]
		fold(a, hosts, func(h *host) *joulev1.Alert {
			c, loss := h.condition(s.Name), "gets no new work"
			if h.state == hostSilent {
				loss = "is offline and earns nothing"
			}
			return alert(words.code, c.Severity, &joulev1.Target{Kind: "host", Supplier: s.Name, Name: h.Name}, fmt.Sprintf("%s %s: %s.", h.Name, loss, c.Detail), c.Advice)
		}, func(all *joulev1.Alert) {
			all.Text = fmt.Sprintf("%s hosts %s and get no new work: %s.", number(len(hosts)), words.many, namesOf(hosts, func(h *host) string { return h.Name }))
			all.Advice = "Start with " + hosts[0].Name + ". " + all.Advice
		})
	}
	return &all, err
}

var offences = map[ledger.FineReason]string{
	ledger.FineEquivocation: "contradictory usage reports",
	ledger.FineHostLost:     "a host that vanished with a task",
	ledger.FineBreach:       "a breach of the terms",
	ledger.FineWrongResults: "wrong results",
}

// fineAlerts adds the fines that can still be appealed, and the offences that were let off.
func (o *Overview) fineAlerts(ctx context.Context, a *alerts, s ledger.Supplier) error {
	var fined []ledger.Fine
	excused, now := map[ledger.FineReason]ledger.Fine{}, o.now()
	err := o.eachOpenFine(ctx, func(f *ledger.Fine) {
		switch {
		case f.Plan.Supplier != s.ID || f.State != ledger.FineInEscrow || f.Ends <= now:
		case f.Plan.Taken() > 0:
			fined = append(fined, *f)
		default:
			excused[f.Plan.Reason] = *f
		}
	})
	target := func(f ledger.Fine) *joulev1.Target {
		return &joulev1.Target{Kind: "fine", Supplier: s.Name, Number: uint64(f.ID)}
	}
	fold(a, fined, func(f ledger.Fine) *joulev1.Alert {
		return alert("fine", warning, target(f),
			fmt.Sprintf("A fine of %s for %s can be appealed until %s.", amount(f.Plan.Taken(), ledger.JOULE), offences[f.Plan.Reason], moment(f.Ends)),
			fmt.Sprintf("`joule fine show %d` has the evidence. If it is wrong: `joule fine appeal %[1]d --why REASON`.", f.ID))
	}, func(all *joulev1.Alert) {
		all.Text = fmt.Sprintf("%s fines can be appealed, the first until %s.", number(len(fined)), moment(fined[0].Ends))
		all.Advice, all.Target = "`joule fine list --open` lists them.", &joulev1.Target{Kind: "stake", Supplier: s.Name}
	})
	schedule := o.src.Node.Status().Policy.Fines
	for _, rule := range schedule.Rules {
		f, ok := excused[rule.Reason]
		if !ok || f.Plan.Prior >= rule.Grace || slices.ContainsFunc(fined, func(f ledger.Fine) bool { return f.Plan.Reason == rule.Reason }) {
			continue
		}
		a.add("offence_in_grace", warning, target(f),
			fmt.Sprintf("There was no fine this time for %s, but %s within %s would cost %s of the required stake.", offences[rule.Reason],
				count(rule.Grace-f.Plan.Prior, "more", "more"), durations.Rough(between(0, ledger.Time(schedule.RepeatMs))), money.FormatPPM(rule.SharePPM)),
			fmt.Sprintf("`joule fine show %d` says what happened. Before you switch a machine off, run `joule host drain NAME`.", f.ID))
	}
	return err
}

// payAlert adds what a supplier has earned and not got yet.
func (o *Overview) payAlert(ctx context.Context, a *alerts, name string, account ledger.AccountID) {
	waitsFor := "the operator's treasury has JOULE again"
	if o.src.Node.Status().Rates.Paused != ledger.PauseNone {
		waitsFor = "there is a reliable exchange rate again"
	}
	text := "Earnings may have to wait until " + waitsFor + "."
	if owed, err := o.owed.ask(o.timing, struct{}{}, o.src.Owed)(ctx); err == nil {
		if owed[account] == 0 {
			return
		}
		text = "Earnings of " + dollars(owed[account]) + " wait until " + waitsFor + "."
	}
	a.add("pay_waits", warning, &joulev1.Target{Kind: "supplier", Supplier: name}, text, "Nothing is lost: they will be paid automatically.")
}
