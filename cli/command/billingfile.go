package command

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/hashicorp/hcl/v2/hclsimple"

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
}

type taxBlock struct {
	Name     string `hcl:"name"`
	Rate     string `hcl:"rate"`
	Included bool   `hcl:"included,optional"`
	Note     string `hcl:"note,optional"`
}

const billingBytesMax = 8 << 20

// readBilling fills in a request's addresses and tax rule.
func readBilling(path string, req *joulev1.IssueInvoiceRequest) error {
	text, err := textfile.ReadConfig(path, billingBytesMax)
	if err != nil {
		return err
	}
	var f billingFile
	if err := hclsimple.Decode(strings.TrimSuffix(path, ".hcl")+".hcl", text, nil, &f); err != nil {
		return err
	}
	tax, blocks := &f.Tax, 0
	for _, c := range f.Customers {
		if c.Name == req.Customer {
			req.Buyer, tax, blocks = c.Address, cmp.Or(c.Tax, tax), blocks+1
		}
	}
	if blocks != 1 {
		return fmt.Errorf("%s: want one block customer %q { address = [...] }, got %d", path, req.Customer, blocks)
	}
	req.Seller, req.Tax = f.Seller, &joulev1.TaxRule{Name: tax.Name, Included: tax.Included, Note: tax.Note}
	req.Tax.RatePpm, err = money.ParsePPM(path+": tax.rate", tax.Rate)
	return err
}
