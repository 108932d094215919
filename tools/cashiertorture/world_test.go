package cashiertorture

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/pem"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/settlement/order"
	"github.com/joulecloud/joule/settlement/tlsca"
)

var (
	tools    = flag.String("tools", "", "directory with geth, stripe-mock and the tokens")
	payments = flag.Int("payments", 40, "how many payments come in, and how many go out")
	program  = must(filepath.Abs("../../bin/joule"))
)

const (
	unit = int64(1e9) // a dollar or a JOULE
	cent = unit / 100

	usd  = joulev1.Currency_CURRENCY_USD
	coin = joulev1.Currency_CURRENCY_JOULE
)

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// world is a server with the operators ann and bob, the cashier till, and the customer acme.
type world struct {
	*testing.T
	dir, serverURL, pageAddr string
	ca, cert                 *tlsca.Created
	server                   *exec.Cmd
	api                      joulev1connect.SettlementServiceClient
	web                      *http.Client // follows no redirect
	killer
}

func newWorld(t *testing.T) *world {
	if testing.Short() {
		t.Skip("starts a server and a cashier")
	}
	if _, err := os.Stat(program); err != nil {
		t.Skip("needs bin/joule: make build")
	}
	t.Parallel()
	listen := must(loopback.Reserve())
	w := &world{T: t, dir: must(os.MkdirTemp("", "cashier")), serverURL: "https://" + listen, pageAddr: must(loopback.Reserve())}
	t.Cleanup(func() {
		if log := w.read("cashier.log"); t.Failed() {
			t.Log(log[max(0, len(log)-3000):])
		}
		check(os.RemoveAll(w.dir))
	})
	w.ca = must(tlsca.CreateCA(w.dir, "ca", 48*time.Hour))
	w.cert = must(tlsca.CreateCert(w.dir, w.ca.CertFile, w.ca.KeyFile, tlsca.CertOptions{Name: "s1", IPs: []net.IP{{127, 0, 0, 1}}, Validity: 24 * time.Hour}))
	w.web = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: must(tlsca.ReadPool("ca", w.ca.CertFile))}},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	secret, token, err := access.New("admin", access.Operator, "")
	check(err)
	check(access.Append(w.path("tokens.hcl"), token))
	w.write("admin.token", secret)
	w.server = w.start(program, "server", "-config", w.write("server.hcl", fmt.Sprintf(`
		name = "s1"
		data_dir = %q
		listen = %q
		raft_addr = %q
		nomad = "http://%s"
		cert_file = %q
		key_file = %q
		tokens_file = "tokens.hcl"
		add_money_url = "https://%s/pay?customer={customer}"
	`, w.path("server"), listen, must(loopback.Reserve()), must(loopback.Reserve()), w.cert.CertFile, w.cert.KeyFile, w.pageAddr)))
	w.api = must(client.Dial(w.serverURL, w.ca.CertFile, client.WithToken(secret)))
	w.until("the server leads", func() bool { return w.addCustomer("acme") == nil })
	for name, role := range map[string]string{"ann": "operator", "bob": "operator", "till": "cashier"} {
		public, private, _ := ed25519.GenerateKey(nil)
		w.write(name+".key", string(pem.EncodeToMemory(must(ssh.MarshalPrivateKey(private, "")))))
		w.write(name+".pub", string(ssh.MarshalAuthorizedKey(must(ssh.NewPublicKey(public)))))
		w.write(name+".token", w.as("admin", 0, "access create "+name+" --role "+role+" --public-key "+name+".pub"))
	}
	return w
}

func (w *world) path(name string) string { return filepath.Join(w.dir, name) }

func (w *world) write(name, text string) string {
	check(os.WriteFile(w.path(name), []byte(text), 0o600))
	return w.path(name)
}

func (w *world) read(name string) string {
	text, _ := os.ReadFile(w.path(name))
	return string(text)
}

func (w *world) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = w.dir, []string{"HOME=" + w.dir, "TMPDIR=" + w.dir, "PATH=" + os.Getenv("PATH")}, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// start runs a program until the test ends.
func (w *world) start(name string, args ...string) *exec.Cmd {
	cmd, log := w.command(name, args...), new(bytes.Buffer)
	cmd.Stderr = log
	check(cmd.Start())
	w.Cleanup(func() {
		if _, _ = cmd.Process.Kill(), cmd.Wait(); w.Failed() {
			w.Logf("%s: %s", name, log.Bytes()[max(0, log.Len()-1000):])
		}
	})
	return cmd
}

func (w *world) tool(name string) string {
	if *tools == "" {
		w.Skipf("needs %s: make test-cashier", name)
	}
	return filepath.Join(*tools, name)
}

func (w *world) until(what string, done func() bool) {
	w.Helper()
	testkit.Until(w, time.Minute+time.Duration(*payments)*time.Second/2, what, done)
}

// as runs a command line as a person, and checks its exit code and what it says.
func (w *world) as(person string, exit int, line string, says ...string) string {
	w.Helper()
	cmd := w.command(program, append(strings.Fields(line), "--addr", w.serverURL, "--ca-file", w.ca.CertFile, "--token-file", person+".token", "--ssh-key", person+".key")...)
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != exit {
		w.Fatalf("joule %s: exit code %d, want %d:\n%s", line, got, exit, out)
	}
	w.has(string(out), says...)
	return string(out)
}

func (w *world) has(text string, parts ...string) {
	w.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			w.Errorf("want %q in:\n%s", part, text)
		}
	}
}

func (w *world) addCustomer(name string) error {
	_, err := w.api.CreateCustomer(w.Context(), &joulev1.CreateCustomerRequest{Key: name, Name: name, Namespace: name})
	return err
}

// withdraw requests a withdrawal: USD of acme, or JOULE of the supplier lab.
func (w *world) withdraw(cur joulev1.Currency, amount int64, to string) {
	req := &joulev1.RequestWithdrawalRequest{Key: rand.Text(), Party: joulev1.Party_PARTY_CUSTOMER, Name: "acme", Currency: cur, Amount: amount, To: to}
	if cur == coin {
		req.Party, req.Name = joulev1.Party_PARTY_SUPPLIER, "lab"
	}
	must(w.api.RequestWithdrawal(w.Context(), req))
}

func (w *world) openWithdrawals() int {
	return len(must(w.api.ListWithdrawals(w.Context(), &joulev1.ListWithdrawalsRequest{OpenOnly: true})).Withdrawals)
}

func (w *world) balance(account string, cur joulev1.Currency) int64 {
	for _, a := range must(w.api.ListAccounts(w.Context(), &joulev1.ListAccountsRequest{Prefix: account})).Accounts {
		if a.Name == account && a.Currency == cur {
			return a.Balance
		}
	}
	return 0
}

func (w *world) awaitBalance(account string, cur joulev1.Currency, want int64) {
	w.Helper()
	w.until(fmt.Sprint(account, " has ", want), func() bool { return w.balance(account, cur) == want })
}

// tighten asks for signatures, and for two approvals above 100 USD.
func (w *world) tighten() { w.as("ann", 0, "policy approvals --operators 2 --above 100 --signed") }

func (w *world) waitingOrder() *joulev1.Order {
	var waiting []*joulev1.Order
	w.until("one order waits", func() bool {
		waiting = must(w.api.ListOrders(w.Context(), &joulev1.ListOrdersRequest{WaitingOnly: true})).Orders
		return len(waiting) == 1
	})
	return waiting[0]
}

func (w *world) approve(person string) {
	o := w.waitingOrder()
	w.as(person, 0, fmt.Sprintf("approve %d --yes --hash %x", o.Id, sha256.Sum256(o.Command)))
}

// restart stops the server, runs a shell command, and starts it again.
func (w *world) restart(meanwhile string) {
	_, _ = w.server.Process.Kill(), w.server.Wait()
	check(w.command("sh", "-c", meanwhile).Run())
	w.server = w.start(program, "server", "-config", "server.hcl")
	w.until("the server leads", func() bool { return w.addCustomer("acme") == nil })
}

// audit stops the server, and checks its journal.
func (w *world) audit() {
	_, _ = w.server.Process.Kill(), w.server.Wait()
	w.as("ann", 0, "audit server")
}

// serverProxy returns the address at which the cashier reaches the server.
func (w *world) serverProxy() string {
	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(w.serverURL)))
	proxy.Transport = must(client.HTTPClient(w.serverURL, w.ca.CertFile)).Transport
	proxy.ErrorLog = quiet
	s := httptest.NewUnstartedServer(w.steps(proxy, func(r *http.Request, _ []byte) string {
		if r.Header.Get(order.SignatureHeader) != "" {
			return "signed " + path.Base(r.URL.Path)
		}
		return path.Base(r.URL.Path)
	}))
	s.EnableHTTP2, s.Config.ErrorLog = true, quiet
	s.TLS = &tls.Config{Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(w.cert.CertFile, w.cert.KeyFile))}}
	s.StartTLS()
	w.Cleanup(s.Close)
	return s.URL
}
