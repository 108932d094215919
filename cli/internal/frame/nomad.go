package frame

import (
	"context"
	"net/http"
	"os"
	"path/filepath"

	"github.com/hashicorp/nomad/api"

	"errors"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// NomadConfig says where the command reaches Nomad's API. That is the settlement server, with the Joule token,
// unless UsesNomadVariables or the server doesn't serve it.
func (in *Invocation) NomadConfig() (*api.Config, error) {
	if !in.UsesNomadVariables() {
		if cfg, err := in.FrontConfig(); err == nil {
			return cfg, nil
		}
	}
	return api.DefaultConfig(), in.refuseAnotherLogin()
}

// CheckNomadLogin returns NomadConfig's refusal without asking a server, for commands that must know it before they change anything.
func (in *Invocation) CheckNomadLogin() error {
	if !in.UsesNomadVariables() {
		return nil
	}
	return in.refuseAnotherLogin()
}

// refuseAnotherLogin fails if `joule env` has copied Nomad's variables from another saved login than the command's.
// The job would go to that login's cluster or customer, while all other commands use this one.
func (in *Invocation) refuseAnotherLogin() error {
	if err := in.applyContext(); err != nil || !in.CLI.IsSet("addr") {
		return nil // the command has no login, so only the variables name a cluster
	}
	token, _ := in.Token()            // a command that needs the token reports the error
	logins, _ := in.Contexts().List() // unreadable logins can't be compared
	for _, login := range logins {
		copied, _ := access.ReadToken(login.TokenFile()) // a cluster without tokens has none
		isCopy := login.Addr == os.Getenv("NOMAD_ADDR") && copied == os.Getenv("NOMAD_TOKEN")
		isAnother := token != copied
		if token == "" || copied == "" { // otherwise the token tells, for a cluster has several addresses
			isAnother = login.Addr != in.CLI.String("addr")
		}
		if isCopy && isAnother {
			return Invalidf("pass --context "+login.Name+" to use that one, or run `eval \"$(joule env)\"` again",
				"NOMAD_ADDR, NOMAD_TOKEN: are those of the context %q, but this command uses another login", login.Name)
		}
	}
	return nil
}

// UsesNomadVariables reports whether NOMAD_ADDR and NOMAD_TOKEN choose the Nomad. A named context overrides them as it
// does Joule's variables, since `joule env` may have set them for another cluster.
func (in *Invocation) UsesNomadVariables() bool {
	return in.CLI.String("context") == "" && (os.Getenv("NOMAD_ADDR") != "" || os.Getenv("NOMAD_TOKEN") != "")
}

// FrontConfig returns how Nomad's clients reach the settlement server, once that has answered as Nomad does.
func (in *Invocation) FrontConfig() (*api.Config, error) {
	// This call applies the saved login, and finds another server if the first one is down.
	if _, err := Call(in, Client.WhoAmI, &joulev1.WhoAmIRequest{}); err != nil {
		return nil, err
	}
	token, err := in.Token()
	if err != nil {
		return nil, err
	}
	cfg := &api.Config{Address: in.serverURL(), SecretID: token, TLSConfig: &api.TLSConfig{}}
	if file := in.CLI.String("ca-file"); file != "" {
		cfg.TLSConfig.CACert, err = filepath.Abs(file)
		if err != nil {
			return nil, err
		}
	}
	nomad, err := api.NewClient(cfg)
	if err != nil {
		return nil, Invalid(err)
	}
	defer nomad.Close()

	ctx, cancel := context.WithTimeout(in.CLI.Context, in.Timeout)
	defer cancel()
	var regions []string
	_, err = nomad.Raw().Query("/v1/regions", &regions, (&api.QueryOptions{}).WithContext(ctx))
	answer, _ := errors.AsType[api.UnexpectedResponseError](err)
	switch answer.StatusCode() {
	case http.StatusNotFound, http.StatusNotImplemented: // a server of release 0.3, or one without a management token
		return nil, Failf(ExitNotFound, "ask the operator for NOMAD_ADDR and NOMAD_TOKEN", "%s doesn't serve Nomad's API", cfg.Address)
	case http.StatusForbidden:
		return nil, Failf(ExitForbidden, "", "%s", answer.Body())
	}
	return cfg, nil // the command's own call reports any other error
}

// serverURL returns the server that has answered the command's calls.
func (in *Invocation) serverURL() string {
	if used := in.usedServer.Load(); used != nil {
		return *used
	}
	return in.CLI.String("addr")
}
