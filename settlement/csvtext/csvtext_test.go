package csvtext

import (
	"strings"
	"testing"
)

func TestDialects(t *testing.T) {
	rows := [][]Cell{{Text("müller, v1.2"), Number("-1.50"), Text(`a;"b"`)}}
	for d, want := range map[Dialect]string{
		Plain:   `"müller, v1.2",-1.50,"a;""b"""` + "\n",
		Excel:   "\uFEFF" + `"müller, v1.2",-1.50,"a;""b"""` + "\r\n",
		ExcelDE: "\uFEFF" + `müller, v1.2;-1,50;"a;""b"""` + "\r\n",
	} {
		var b strings.Builder
		if err := Write(&b, d, rows); err != nil || b.String() != want {
			t.Errorf("dialect %d: got %q, %v, want %q", d, b.String(), err, want)
		}
	}
}

func TestTextStaysText(t *testing.T) {
	for text, want := range map[string]string{
		"=1+1": "'=1+1", "+1": "'+1", "-1+1": "'-1+1", "@A1": "'@A1", "\tx": "'\tx", "\rx": "'\rx", " =1": "' =1",
		"a;=1": "a;'=1", "a,=1": "a,'=1", "west-dc": "west-dc", "": "",
	} {
		for _, c := range []Cell{Text(text), Number(text)} {
			if got := c.format(ExcelDE); got != want {
				t.Errorf("%q: got %q, want %q", text, got, want)
			}
		}
	}
}

func TestExcelKeepsTheDigitsOfReferences(t *testing.T) {
	for text, want := range map[string]string{"007": "'007", "20261130000012345678": "'20261130000012345678", "3e4": "'3e4", "4711": "4711", "0": "0", "2026-11-30": "2026-11-30"} {
		if got, plain := Text(text).format(Excel), Text(text).format(Plain); got != want || plain != text {
			t.Errorf("%q: got %q, and for programs %q; want %q", text, got, plain, want)
		}
	}
	if got := Number("123456789012345").format(Excel); got != "123456789012345" {
		t.Errorf("a number became %q", got)
	}
}
