package dashboard

import (
	"context"
	"maps"
	"net/http"
)

const signUpPath = "/sign-up"

// SignUp creates customers for visitors without a token. Its errors are the API's.
type SignUp interface {
	// Request mails a link with a code. from is the visitor's network address.
	Request(ctx context.Context, name, email, from string) error
	// Confirm creates the code's account, and returns the text for `joule login`.
	Confirm(ctx context.Context, code string) (invitation string, waitsForApproval bool, _ error)
}

// showSignUp asks for a name and an address, or for a click if the visitor has come by the mail's link.
// Opening the link must create nothing, because mail programs open links to preview them.
func (d *dashboard) showSignUp(w http.ResponseWriter, r *http.Request) {
	v := &visit{dashboard: d, r: r}
	v.writePage(w, http.StatusOK, signUpPage(data{"Code": v.Field("code")}))
}

func (d *dashboard) signUp(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), visitTimeout)
	defer cancel()
	v := &visit{dashboard: d, r: r}
	shown := data{}
	var err error
	if code := v.Field("code"); code != "" {
		shown["Invitation"], shown["Waits"], err = d.cfg.SignUp.Confirm(ctx, code)
	} else {
		err = d.cfg.SignUp.Request(ctx, v.Field("name"), v.Field("email"), r.RemoteAddr)
		shown["SentTo"] = v.Field("email")
	}
	if err != nil {
		v.Notice = messageOf(err)
		v.writePage(w, statusOf(err), signUpPage(data{"Name": v.Field("name"), "Email": v.Field("email")}))
		return
	}
	v.writePage(w, http.StatusOK, signUpPage(shown))
}

func signUpPage(given data) page {
	all := data{"Code": "", "Invitation": "", "Waits": false, "SentTo": "", "Name": "", "Email": ""}
	maps.Copy(all, given)
	return page{template: "sign-up", Title: "Sign up", data: all}
}
