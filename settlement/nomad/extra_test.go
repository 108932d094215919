package nomad

import (
	"testing"

	"github.com/joulecloud/joule/settlement/dimension"
)

func TestExtraTerms(t *testing.T) {
	for i := range dimension.Extras {
		d := dimension.Extra(i)
		for value, want := range map[any]uint64{500.0: 500, "500": 500, -1.0: 0, "x": 0, nil: 0, 1e30: d.MaxPerMs} {
			config := map[string]any{"max_price": []any{map[string]any{d.Name: "0"}}}
			if d.LimitKey == "" {
				want = 0
			} else {
				config[d.LimitKey] = value
			}
			var task Task
			if err := task.readTerms(config); err != nil || task.MaxPerMs[i] != want || task.MaxPrices[dimension.Core+i] != 1 {
				t.Errorf("%v: got %+v, %v, want a limit of %d and the lowest max_price", config, task, err, want)
			}
		}
	}
}
