package dashboard

import (
	"cmp"
	"errors"
	"fmt"

	"connectrpc.com/connect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/refusal"
)

// fail makes the visit show this error, unless it has failed already.
func (v *visit) fail(code connect.Code, format string, args ...any) {
	if v.err == nil {
		v.err = connect.NewError(code, fmt.Errorf(format, args...))
	}
}

// takeOutage lets a page say in place of its list that Nomad or the bucket is away, or that the region has none.
// It returns the reason, and leaves any other failure to the error page.
func (v *visit) takeOutage() (problem string) {
	if code := connect.CodeOf(v.err); code == connect.CodeUnavailable || code == connect.CodeFailedPrecondition {
		problem, v.err = messageOf(v.err), nil
	}
	return problem
}

func statusOf(err error) int { return refusal.Row{Connect: connect.CodeOf(err)}.HTTP() }

// messageOf returns the API's own words for an error.
func messageOf(err error) string {
	if refusal.Detail(err).GetReason() == joulev1.ErrorReason_ERROR_REASON_SIGNATURE {
		return "this needs an SSH signature, which a browser can't make: use the joule command"
	}
	if ce, ok := errors.AsType[*connect.Error](err); ok {
		return ce.Message()
	}
	return err.Error()
}

var errorTitles = map[connect.Code]string{
	connect.CodeNotFound:          "Not found",
	connect.CodePermissionDenied:  "You don't have access to this page",
	connect.CodeInvalidArgument:   "This can't be shown",
	connect.CodeResourceExhausted: "The server is busy",
}

func errorPage(v *visit) page {
	v.Customer, v.Supplier = "", ""
	return page{template: "error", Title: cmp.Or(errorTitles[connect.CodeOf(v.err)], "Temporarily unavailable"), data: data{"Message": messageOf(v.err)}}
}
