// Package cashiertorture tests bin/joule's cashier beside a real server, with TLS, approvals and signed orders.
// `make test-cashier` adds the tests that need stripe-mock and geth.
//
// The cashier reaches everything through proxies, which can kill it just before a call arrives, or after the
// call has taken effect and before it is answered.
package cashiertorture
