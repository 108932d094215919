package server

import (
	"reflect"
	"strings"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/textfile"
)

// checkPasted checks the references, destinations and namespaces of a command. With an
// invisible character, a payment would be booked twice or sent nowhere. The ledger can't
// check this itself: Unicode's tables differ between versions, and it must replay old commands.
func checkPasted(cmd ledger.Command) error {
	cmd = ledger.Unwrap(cmd)
	field := ledger.DescriptionOf(cmd).Pasted
	if field == "" {
		return nil
	}
	value := reflect.ValueOf(cmd).Elem().FieldByName(field).String()
	if err := textfile.CheckPasted(strings.ToLower(field), value); err != nil {
		return invalid("%v", err)
	}
	return nil
}
