package daemon

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/joulecloud/joule/settlement/dashboard"
	"github.com/joulecloud/joule/settlement/internal/signup"
	"github.com/joulecloud/joule/settlement/secrets"
)

func (c *Config) validateSignUp() error {
	if c.SignUpURL == "" {
		return nil
	}
	u, err := url.Parse(c.SignUpURL)
	if err != nil || u.Host == "" || strings.Trim(u.Path, "/")+u.RawQuery != "" || u.Scheme != "https" && (u.Scheme != "http" || !isLoopback(u.Hostname())) {
		return fmt.Errorf("sign_up_url: want the dashboard's address, such as https://joule.example.com, got %q", c.SignUpURL)
	}
	if !c.Dashboard || c.SecretsKeyFile == "" || c.Notify == nil || c.Notify.Mail == nil {
		return errors.New("sign_up_url: needs the dashboard, secrets_key_file and the block notify.mail")
	}
	return nil
}

// signUp returns nil unless the operator has turned sign-up on.
func (p *parts) signUp(cfg *Config, key *secrets.Key) dashboard.SignUp {
	if cfg.SignUpURL == "" {
		return nil
	}
	return &signup.Service{URL: strings.TrimSuffix(cfg.SignUpURL, "/"), Key: key, Courier: p.courier, Accounts: p.server.SignUps(p.tenants.HasNamespace), Log: p.log}
}
