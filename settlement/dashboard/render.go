package dashboard

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"html/template"
	"io/fs"
	"maps"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/invoice"
)

// static/htmx is htmx 4.0.2, unchanged from its npm package.
//
//go:embed static templates
var files embed.FS

// page is what a route shows. Its template defines "main", and may define "form", which live
// updates leave alone so that nothing typed is lost.
type page struct {
	template string
	data     data
	Title    string
	Section  string // the label of the navigation's entry that it belongs to
	Live     bool

	instead http.Handler // a redirect or a download, in place of all that
}

// data are a template's values, beside .Visit and .Page.
type data map[string]any

// templates has each page's template by name, joined with the shared ones. They are parsed on
// first use, since every joule command links this package.
var templates = sync.OnceValue(func() map[string]*template.Template {
	shared := template.Must(template.New("").Option("missingkey=error").Funcs(templateFuncs).ParseFS(files, "templates/shared/*.html"))
	names, _ := fs.Glob(files, "templates/*.html") // the pattern is valid
	out := map[string]*template.Template{}
	for _, name := range names {
		out[strings.TrimSuffix(path.Base(name), ".html")] = template.Must(template.Must(shared.Clone()).ParseFS(files, name))
	}
	return out
})

// render executes one part of a page: "document", or "live" for what updates replace.
func (v *visit) render(p page, part string) (string, error) {
	values := data{"Visit": v, "Page": p}
	maps.Copy(values, p.data)
	var b strings.Builder
	err := templates()[p.template].ExecuteTemplate(&b, part, values)
	if err != nil {
		v.log.Error("a page of the dashboard can't be rendered", "template", p.template, "error", err)
	}
	return b.String(), err
}

func (v *visit) writePage(w http.ResponseWriter, status int, p page) {
	html, err := v.render(p, "document")
	if err != nil {
		http.Error(w, "This page can't be shown. The server's log says why.", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	_, _ = fmt.Fprint(w, html) // the visitor may have left
}

// serveStatic serves a style sheet or script. Browsers ask each time whether their copy is
// current, so an upgrade shows at once.
func serveStatic(w http.ResponseWriter, r *http.Request) {
	content, err := files.ReadFile(strings.TrimPrefix(r.URL.Path, "/"))
	if r.URL.Path == "/static/invoice.css" {
		content = []byte(invoice.CSS)
	} else if err != nil {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Cache-Control", "no-cache")
	w.Header().Set("ETag", fmt.Sprintf(`"%x"`, sha256.Sum256(content)))
	http.ServeContent(w, r, r.URL.Path, time.Time{}, bytes.NewReader(content))
}
