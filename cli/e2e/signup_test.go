package e2e

import (
	"bytes"
	"fmt"
	"io"
	"mime/quotedprintable"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"testing"

	"github.com/emersion/go-smtp"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/settlement/loopback"
)

// mailbox is an SMTP session that takes every mail, and passes its text on.
type mailbox chan string

func (mailbox) Reset()                               {}
func (mailbox) Logout() error                        { return nil }
func (mailbox) Mail(string, *smtp.MailOptions) error { return nil }
func (mailbox) Rcpt(string, *smtp.RcptOptions) error { return nil }

func (m mailbox) Data(r io.Reader) error {
	whole, err := io.ReadAll(r)
	_, body, _ := bytes.Cut(whole, []byte("\r\n\r\n"))
	text, _ := io.ReadAll(quotedprintable.NewReader(bytes.NewReader(body)))
	m <- string(text)
	return err
}

func TestSignUp(t *testing.T) {
	besideOthers(t)
	f := ownFixture(t)
	mails := make(mailbox, 10)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	succeed(t, err)
	relay := smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) { return mails, nil }))
	go func() { _ = relay.Serve(listener) }()
	t.Cleanup(func() { _ = relay.Close() })
	addr, err := loopback.Reserve()
	succeed(t, err)
	f.cluster, err = devcluster.Start(t.Context(), devcluster.Config{Dir: f.dir, LogDir: f.dir + "/logs", Out: io.Discard, Programs: f.programs, Tokens: true, SettlementAddr: addr,
		ServerExtra: fmt.Sprintf("sign_up_url = %q\nnotify {\nmail {\nrelay = %q\nfrom = \"joule@example.com\"\ntls = \"none\"\n}\n}\n", "http://"+addr, listener.Addr())})
	succeed(t, err)
	_, err = f.cluster.NomadAPI.Namespaces().Register(&api.Namespace{Name: "payroll"}, nil)
	succeed(t, err)

	post := func(status int, pattern string, form url.Values) []string {
		t.Helper()
		resp, err := http.PostForm("http://"+addr+"/sign-up", form)
		succeed(t, err)
		page, err := io.ReadAll(resp.Body)
		succeed(t, err, resp.Body.Close())
		match := regexp.MustCompile("(?i)" + pattern).FindStringSubmatch(string(page))
		if resp.StatusCode != status || match == nil {
			t.Fatalf("%v: want %d and %q, got %s\n%s", form, status, pattern, resp.Status, page)
		}
		return match
	}
	ask := func(name, email string) url.Values { return url.Values{"name": {name}, "email": {email}} }
	confirmation := func() url.Values {
		link, err := url.Parse(regexp.MustCompile(`http://\S+`).FindString(<-mails))
		succeed(t, err)
		return link.Query()
	}

	for _, name := range []string{"payroll", "default", "dev", "local"} { // Nomad's namespaces, and operators' names
		post(http.StatusConflict, "is taken", ask(name, "ann@example.com"))
	}
	post(http.StatusBadRequest, "name: must be.*&lt;b&gt;", ask("<b>", "ann@example.com"))
	post(http.StatusBadRequest, "email: ", ask("ann", "ann@example.com\r\nBcc: bob@example.com"))
	post(http.StatusBadRequest, "incomplete or has expired", url.Values{"code": {"made-up"}})

	post(http.StatusOK, "sent a link", ask(" Ann ", "ann@example.com"))
	ann := confirmation()
	post(http.StatusOK, "sent a link", ask("ann", "rival@example.com"))
	rival := confirmation()
	command := post(http.StatusOK, `(joule login [^<]+)</textarea>`, ann)[1]
	post(http.StatusConflict, "was used", ann)
	post(http.StatusConflict, "exists", rival)

	s := &stranger{T: t, f: f, name: "ann", dir: t.TempDir()}
	s.types(0, `as ann \(customer`, command)
	s.nomad(0, "No running jobs", "job status")

	post(http.StatusOK, "sent a link", ask("ann2", "ann@example.com"))
	post(http.StatusTooManyRequests, "too many", ask("ann3", "ANN+3@example.com"))
}
