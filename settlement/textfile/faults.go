package textfile

import (
	"errors"
	"fmt"
	"reflect"
)

// FaultsMax is how many errors of one file are listed. More than that usually have one
// cause, such as the wrong file.
const FaultsMax = 20

// Join is errors.Join, except that errors beyond FaultsMax are only counted.
func Join(errs ...error) error {
	faults := flatten(nil, errs)
	if more := len(faults) - FaultsMax; more > 0 {
		faults = append(faults[:FaultsMax:FaultsMax], errors.New(More(more)))
	}
	return errors.Join(faults...)
}

// More is the last line of a list from which n errors were left out.
func More(n int) string { return fmt.Sprintf("and %d more", n) }

var joined = reflect.TypeOf(errors.Join(errors.ErrUnsupported))

// flatten appends errs to out, with the results of errors.Join unpacked.
func flatten(out, errs []error) []error {
	for _, err := range errs {
		if reflect.TypeOf(err) == joined { // other multi-errors have a message of their own
			out = flatten(out, err.(interface{ Unwrap() []error }).Unwrap())
		} else if err != nil {
			out = append(out, err)
		}
	}
	return out
}
