package billing

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/gohcl"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/textfile"
)

// billingFile has the addresses and tax rules for invoices.
type billingFile struct {
	Seller    []string `hcl:"seller"`
	Tax       taxBlock `hcl:"tax,block"`
	Customers []struct {
		Name    string    `hcl:"name,label"`
		Address []string  `hcl:"address"`
		Tax     *taxBlock `hcl:"tax,block"` // in place of the file's
	} `hcl:"customer,block"`

	path string
}

type taxBlock struct {
	Name     string `hcl:"name"`
	Rate     string `hcl:"rate"`
	Included bool   `hcl:"included,optional"`
	Note     string `hcl:"note,optional"`
}

const billingBytesMax = 8 << 20

var blankBeforePercent = regexp.MustCompile(`\p{Zs}%$`) // as in "19 %"

func readBilling(path string) (*billingFile, error) {
	text, err := textfile.ReadConfig(path, billingBytesMax)
	if err != nil {
		return nil, err
	}
	f := &billingFile{path: path}
	file, faults := hclsyntax.ParseConfig(text, path, hcl.InitialPos)
	if !faults.HasErrors() {
		faults = gohcl.DecodeBody(file.Body, nil, f)
	}
	return f, textfile.Join(faults.Errs()...)
}

// fill sets a request's addresses and tax rule.
func (f *billingFile) fill(req *joulev1.IssueInvoiceRequest) (err error) {
	tax, blocks := &f.Tax, 0
	for _, c := range f.Customers {
		if c.Name == req.Customer {
			req.Buyer, tax, blocks = addressLines(c.Address), cmp.Or(c.Tax, tax), blocks+1
		}
	}
	if blocks != 1 {
		return fmt.Errorf("%s: want one block customer %q { address = [...] }, got %d", f.path, req.Customer, blocks)
	}
	req.Seller, req.Tax = addressLines(f.Seller), &joulev1.TaxRule{Name: tax.Name, Included: tax.Included, Note: strings.Join(strings.Fields(tax.Note), " ")}
	req.Tax.RatePpm, err = money.ParsePPM(f.path+": tax.rate", blankBeforePercent.ReplaceAllString(tax.Rate, "%"))
	return err
}

// addressLines splits texts of several lines, and drops the empty lines that an export of customers has.
func addressLines(texts []string) (lines []string) {
	for line := range strings.Lines(strings.Join(texts, "\n")) {
		line = textfile.Trim(line)
		if line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}
