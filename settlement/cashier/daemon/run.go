package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
)

// Run works until ctx ends. It drains nothing then, since a cashier may stop at any moment.
func (d *Daemon) Run(ctx context.Context, log *slog.Logger) (err error) {
	store, err := cashier.OpenStore(d.cfg.DataDir, log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	d.books.Store, d.desks = store, map[cashier.Provider]*cashier.Desk{}
	d.cashier = &cashier.Cashier{Store: store, Books: &d.books, Log: log}
	for _, p := range d.providers {
		d.desks[p] = d.cashier.Add(p, d.interval)
	}
	running, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	err = d.listen(func(l net.Listener, h http.Handler) {
		server := &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second, ReadTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
			ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug)}
		context.AfterFunc(running, func() { _ = server.Close() })
		go func() { stop(server.Serve(l)) }()
	})
	if err != nil {
		return err
	}
	if d.chain != nil {
		log = log.With("wallet", d.chain.Wallet())
	}
	if d.stripe != nil && d.cfg.Stripe.WithdrawAfter == "" {
		log.Warn("stripe.withdraw_after is not set: customers can withdraw a card payment at once, and dispute it later")
	}
	log.Info("cashier ready", "listen", d.cfg.Listen)
	var reporting sync.WaitGroup
	for _, server := range d.servers {
		reporting.Go(func() { d.keepReporting(running, server) })
	}
	d.cashier.Run(running)
	reporting.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return context.Cause(running)
}

func (d *Daemon) listen(serve func(net.Listener, http.Handler)) error {
	l, err := net.Listen("tcp", d.cfg.Listen)
	if err != nil {
		return err
	}
	if d.certificate != nil {
		l = tls.NewListener(l, &tls.Config{GetCertificate: d.certificate.GetCertificate})
	}
	serve(l, d.public())
	if d.cfg.Metrics != "" {
		if l, err = net.Listen("tcp", d.cfg.Metrics); err != nil {
			return err
		}
		serve(l, d.metrics())
	}
	if l, err = d.cfg.listenOnSocket(); err == nil {
		serve(l, d.control())
	}
	return err
}
