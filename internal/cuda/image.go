package cuda

import (
	"regexp"
	"strconv"
	"strings"
)

// DisableVariable is NVIDIA's variable that turns an image's requirement off.
const DisableVariable = "NVIDIA_DISABLE_REQUIRE"

var requirementPattern = regexp.MustCompile(`(?:^|[ ,])cuda(?:>=|=|>)([\d.]+)`)

// Disabled reports whether an environment turns the requirement off.
func Disabled(env map[string]string) bool {
	disabled, _ := strconv.ParseBool(env[DisableVariable]) // as in NVIDIA's toolkit, other text is false
	return disabled
}

// Required returns the CUDA version that a container's environment asks for. It ignores the alternatives that
// NVIDIA_REQUIRE_CUDA lists for older drivers of data centre cards, since those need the image's own libcuda.
func Required(env map[string]string) Version {
	if Disabled(env) {
		return Version{}
	}
	contained := Parse(env["CUDA_VERSION"])
	match := requirementPattern.FindStringSubmatch(env["NVIDIA_REQUIRE_CUDA"])
	if match == nil || Parse(match[1]).Less(contained) { // NGC's images ask for 9.0, whatever they contain
		return contained
	}
	return Parse(match[1])
}

// Environment turns an image's list of NAME=VALUE into a map.
func Environment(list []string) map[string]string {
	env := map[string]string{}
	for _, entry := range list {
		name, value, _ := strings.Cut(entry, "=")
		env[name] = value
	}
	return env
}

// tagPatterns match nvidia/cuda:12.8.1-base, pytorch:2.8.0-cuda12.8-cudnn9 and vllm:v0.11.0-cu128.
var tagPatterns = []*regexp.Regexp{
	regexp.MustCompile(`(?:^|/)nvidia/cuda:(\d\d)\.(\d)\b`),
	regexp.MustCompile(`:(?:[^/]*[-_.])?cuda-?(1\d)(?:\.(\d))?(?:[-_.][^/]*)?$`),
	regexp.MustCompile(`:(?:[^/]*[-_.])?cu(1\d)(\d)(?:[-_.][^/]*)?$`),
}

// InTag returns the CUDA version that an image's tag names.
func InTag(image string) Version {
	tagged, _, _ := strings.Cut(image, "@")
	for _, pattern := range tagPatterns {
		if match := pattern.FindStringSubmatch(tagged); match != nil {
			return Parse(strings.TrimSuffix(match[1]+"."+match[2], "."))
		}
	}
	return Version{}
}

var pyTorchPattern = regexp.MustCompile(`(?:^|/)pytorch/pytorch:(\d\.\d+)`)

// UsualCompute returns the oldest compute capability that an image with CUDA v usually has code for. It follows PyTorch's builds.
func UsualCompute(v Version, image string) Version {
	match := pyTorchPattern.FindStringSubmatch(image)
	switch {
	case v.Less(Version{12, 8}):
		return Version{}
	case v.Major >= 13, match != nil && !Parse(match[1]).Less(Version{2, 11}):
		return Version{7, 5}
	}
	return Version{7, 0}
}

var desktopPattern = regexp.MustCompile(`(?i)GeForce|TITAN|Quadro|RTX|\bT\d{3,4}\b`)

// NeedsHostsLibrary reports whether a model of card is for desktops or workstations. An image's own libcuda refuses most such
// cards with error 804.
func NeedsHostsLibrary(model string) bool { return desktopPattern.MatchString(model) }

// CompatHook is the hook in NVIDIA's CDI specs that prefers an image's libcuda to an older driver's.
const CompatHook = "enable-cuda-compat"
