package render

import (
	"strings"

	"github.com/joulecloud/joule/cli/output"
)

// ReportTable has columns of text, then columns of numbers.
func ReportTable(labels []string, numbers ...string) *output.Table {
	var columns []output.Column
	for _, name := range labels {
		columns = append(columns, output.Column{Title: strings.ToUpper(name)})
	}
	for _, title := range numbers {
		columns = append(columns, output.Column{Title: title, Align: output.Point})
	}
	return output.NewTable(columns...)
}
