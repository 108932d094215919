package cashier

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// Status is how the desks are doing, and what is open.
type Status struct {
	Providers []ProviderStatus `json:"providers"`
	Items     []Line           `json:"items"`
}

// ProviderStatus is how a desk is doing.
type ProviderStatus struct {
	Name     string     `json:"name"`
	Trouble  string     `json:"trouble"` // of the last round
	Compared Comparison `json:"compared,omitzero"`
}

// Line is an item as people and their scripts see it.
type Line struct {
	ID       string    `json:"id"`
	Provider string    `json:"provider"`
	Kind     Kind      `json:"kind"`
	State    State     `json:"state"`
	Held     bool      `json:"held"`
	Since    time.Time `json:"since"`
	Account  string    `json:"account"`
	Amount   string    `json:"amount"`
	Note     string    `json:"note"`
}

func lineOf(it *Item) Line {
	note := cmp.Or(it.Held, it.Note)
	if it.Held != "" && it.Text != "" && it.Text != it.Held {
		note += " (" + it.Text + ")"
	}
	// Only a person can still stop the money of a blocked payout that was sent.
	escaping := it.Held == "" && it.Blocked != "" && it.State == Sent
	switch {
	case escaping:
		note = fmt.Sprintf("stop it at the provider if you still can (%s): %s", it.Note, it.Blocked)
	case it.Held == "" && it.Blocked != "" && (it.State == New || it.State == Claimed):
		note = it.Blocked
	}
	return Line{it.ID, it.Provider, it.Kind, it.State, it.Held != "" || escaping, it.Since, it.Account, it.Value(), note}
}

// Status answers from the store, also while the ledger or a provider is down.
func (c *Cashier) Status() (Status, error) {
	status := Status{Items: []Line{}}
	open, err := c.Store.OpenItems("")
	for _, it := range open {
		status.Items = append(status.Items, lineOf(it))
	}
	if err != nil {
		return status, err
	}
	err = c.Store.Do(func(tx *Tx) {
		for _, d := range c.desks {
			last, _ := comparisons.Get(tx, d.provider.Name())
			status.Providers = append(status.Providers, ProviderStatus{d.provider.Name(), strings.ReplaceAll(d.trouble.Load().(string), "\n", "; "), last})
		}
	})
	return status, err
}
