package daemon

import (
	"context"
	"log/slog"
	"time"

	"github.com/joulecloud/joule/settlement/tlsca"
)

// renewCheckEvery is how often a server looks at its certificate's end.
const renewCheckEvery = time.Minute

// renewCertificates renews this server's certificates if they are due and it has the CA's key.
func (c *Config) renewCertificates(ctx context.Context, log *slog.Logger) error {
	if c.RaftCAKeyFile == "" {
		return nil
	}
	files := []string{c.RaftCertFile}
	if c.CertFile != "" && c.CertFile != c.RaftCertFile {
		files = append(files, c.CertFile)
	}
	for _, file := range files {
		notAfter, err := tlsca.RenewIfDue(file, c.RaftCAFile, c.RaftCAKeyFile)
		if err != nil {
			return err
		}
		if !notAfter.IsZero() {
			log.InfoContext(ctx, "renewed a certificate", "file", file, "not_after", notAfter)
		}
	}
	return nil
}

// startRenewals renews the certificates now, since an expired one would keep the server from starting, and
// then whenever they are due. It logs each new error once; `joule status` warns before a certificate ends.
func (c *Config) startRenewals(ctx context.Context, log *slog.Logger) (loop func(context.Context)) {
	logged := ""
	renew := func() {
		err := c.renewCertificates(ctx, log)
		if err != nil && err.Error() != logged {
			logged = err.Error()
			log.WarnContext(ctx, "can't renew the server's certificate", "error", err)
		}
	}
	renew()
	return func(ctx context.Context) {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(renewCheckEvery):
				renew()
			}
		}
	}
}
