package invoice

import (
	_ "embed" // for the template and its style sheet
	"html/template"
	"io"
	"strings"
	"sync"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// CSS styles what Fragment returns, and nothing else. It inherits font and colours.
//
//go:embed invoice.css
var CSS string

//go:embed invoice.html
var source string

var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Funcs(template.FuncMap{
		"title": Heading, "date": Date, "dollars": Dollars, "sums": Sums, "notes": Notes,
		"css": func() template.CSS { return template.CSS(CSS) },
	}).Parse(source))
})

// Fragment returns a document as an <article> with its own <h1>, without inline styles.
func Fragment(v *joulev1.Invoice) (template.HTML, error) {
	var b strings.Builder
	err := templates().ExecuteTemplate(&b, "document", v)
	return template.HTML(b.String()), err
}

// WritePage writes a self-contained page that prints each document on sheets of its own.
func WritePage(w io.Writer, invoices ...*joulev1.Invoice) error {
	return templates().ExecuteTemplate(w, "page", invoices)
}
