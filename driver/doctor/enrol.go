package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
)

// operatorCommand returns the start of a joule command line for an operator on this
// machine: the server's address, hostd's CA file, and --token-file if the server requires a
// token.
func (e *examination) operatorCommand(ctx context.Context, addr string) string {
	cmd := "joule --addr " + addr
	caFile := ""
	if e.cfg.CAFile != "" {
		cmd += " --ca-file " + e.cfg.CAFile
		caFile = e.sys.path(e.cfg.CAFile)
	}
	c, err := client.Dial(addr, caFile)
	if err != nil {
		return cmd
	}
	_, err = c.ListHosts(ctx, &joulev1.ListHostsRequest{PageSize: 1})
	var refused *client.Error
	if errors.As(err, &refused) && refused.Reason == joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED {
		cmd += " --token-file FILE"
	}
	return cmd
}

// enrolCommand returns the command with which an operator enrols this host. publicKey is in
// hex; if it is "", the command creates the key.
func (e *examination) enrolCommand(ctx context.Context, addr, publicKey string) string {
	if publicKey == "" {
		publicKey = fmt.Sprintf("$(joule host key --config %s)", e.configFile())
	}
	return fmt.Sprintf("%s host enroll %s --supplier NAME --class %s --public-key %s", e.operatorCommand(ctx, addr), e.cfg.Host, e.cfg.Class, publicKey)
}

// failNoOffer reports that the host has no offer, without which it gets no lease.
func (e *examination) failNoOffer(ctx context.Context, found string) {
	e.fail("offer", fmt.Sprintf("%s offer set %s --base 0.36 --cpu 0.04 --memory 0.005  # your own prices, in USD per hour",
		e.operatorCommand(ctx, e.cfg.Servers[0]), e.cfg.Host), "%s", found)
}

// checkOffer checks that the host has an offer. It must run after the check of the servers.
func (e *examination) checkOffer(ctx context.Context, enrolled bool) {
	switch {
	case !enrolled:
		e.failNoOffer(ctx, "none: a host that isn't enrolled can have none")
	case e.running == nil:
		e.none("offer", "not known until hostd runs")
	case e.running.Offer == nil && !connected(e.running):
		e.none("offer", "not known until hostd connects to a server")
	case e.running.Offer == nil:
		e.failNoOffer(ctx, "none: Nomad places no task here")
	default:
		e.ok("offer", "there")
	}
}

// steps lists, in order, what the supplier must do before the host earns: the advice of
// each failure that isn't caused by another.
func (r *Report) steps() []string {
	var out []string
	for _, f := range r.Findings {
		step := f.Advice
		if step == untilSolved {
			step = "solve this: " + f.Found
		}
		if f.Status == Fail && step != "" && !strings.HasPrefix(step, seeAbove) && !slices.Contains(out, step) {
			out = append(out, step)
		}
	}
	return out
}

// seeAbove begins the advice of a finding that is caused by another.
const seeAbove = "see the findings "
