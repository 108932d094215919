package cuda

import (
	"regexp"
	"testing"
)

func TestAModelMeansTheWholeCard(t *testing.T) {
	for _, c := range []struct {
		model, name string
		want        bool
	}{
		{"H100", "NVIDIA H100 80GB HBM3", true},
		{"h100", "NVIDIA H100 NVL", true},
		{"A100", "NVIDIA A100-SXM4-40GB", true},
		{"Tesla", "Tesla M60", true},
		{"NVIDIA", "NVIDIA L40S", true},
		{"RTX 4090", "NVIDIA GeForce RTX 4090", true},
		{"RTX PRO 6000", "NVIDIA RTX PRO 6000 Blackwell Max-Q Workstation Edition", true},
		{"A10", "NVIDIA A100-SXM4-40GB", false},
		{"H100", "NVIDIA H100 80GB HBM3 MIG 1g.10gb", false},
		{"A100", "NVIDIA A100-SXM4-40GB MIG", false},
		{"RTX 4090", "NVIDIA GeForce RTX 4090 Laptop GPU", false},
		{"RTX 5000", "NVIDIA RTX 5000 Ada Generation Laptop GPU", false},
		{"RTX 2080", "NVIDIA GeForce RTX 2080 with Max-Q Design", false},
		{"A100", "GRID A100-4C", false},
		{"A10", "NVIDIA A10-6Q", false},
		{"RTX 4090", "NVIDIA GeForce RTX 4090 D", false},
		{"RTX 5090", "NVIDIA GeForce RTX 5090 D v2", false},
		{"A10-24Q", "NVIDIA A10-24Q", true},
		{"RTX 4090 D", "NVIDIA GeForce RTX 4090 D", true},
		{"A100", "NVIDIA A100-PCIE-40GB", true},
		{"A100-SXM4", "NVIDIA A100-SXM4-40GB", true},
		{"MIG", "NVIDIA H100 80GB HBM3 MIG 1g.10gb", true},
		{"MIG 1g.10gb", "NVIDIA H100 80GB HBM3 MIG 1g.10gb", true},
		{"RTX 4090 Laptop", "NVIDIA GeForce RTX 4090 Laptop GPU", true},
	} {
		pattern := ModelPattern(c.model)
		if got := regexp.MustCompile(pattern).MatchString(c.name); got != c.want {
			t.Errorf("%q accepts %q: got %v", c.model, c.name, got)
		}
		if got := ModelOf(pattern); got != c.model {
			t.Errorf("%q is read back as %q", c.model, got)
		}
	}
	if got := ModelOf(`(?i)\bRTX 4090\b`); got != "RTX 4090" {
		t.Errorf("the pattern of release 0.7 is read back as %q", got)
	}
}

func TestNoSlicePattern(t *testing.T) {
	for name, want := range map[string]bool{
		"NVIDIA H100 80GB HBM3": true, "Tesla M60": true, "NVIDIA GeForce RTX 4090 Laptop GPU": true, "unknown": true,
		"NVIDIA H100 80GB HBM3 MIG 1g.10gb": false, "unknown MIG": false,
	} {
		if got := regexp.MustCompile(NoSlicePattern).MatchString(name); got != want {
			t.Errorf("%q: got %v", name, got)
		}
	}
}
