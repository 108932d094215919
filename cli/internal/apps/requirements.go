package apps

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/internal/cuda"
	"github.com/joulecloud/joule/settlement/nomad"
)

func requirementFlags() []cli.Flag {
	return []cli.Flag{
		frame.TextFlag("cuda", "least CUDA `VERSION` that the host's driver must support, such as 12.8, or any (default: the image's major version)"),
		frame.TextFlag("compute", "least compute capability of each GPU, as a `VERSION` such as 8.0 (default: what the CUDA version usually needs)"),
		frame.TextFlag("disk", "disk space that a task needs, in `MIB` or such as 80GiB (default: what the host allows, usually 50GiB)"),
	}
}

func defaultCUDAFlag() cli.Flag {
	return frame.TextFlag("default-cuda", "CUDA `VERSION` to assume if the image names none, as when the command installs PyTorch")
}

// readDefaultCUDA must follow the image's look-up.
func readDefaultCUDA(in *frame.Invocation, r *nomad.Requirements, gpus int) error {
	var version string
	err := readVersion(in, "default-cuda", "13", gpus, &version)
	r.ImageCUDA = cmp.Or(r.ImageCUDA, version)
	return err
}

// readRequirements changes r by the flags that are given. An empty value takes a requirement away.
func readRequirements(in *frame.Invocation, r *nomad.Requirements, gpus int) error {
	if gpus == 0 {
		r.CUDA, r.Compute = "", ""
	}
	if err := readVersion(in, "cuda", "12.8, or any", gpus, &r.CUDA); err != nil {
		return err
	}
	if err := readVersion(in, "compute", "8.0", gpus, &r.Compute); err != nil {
		return err
	}
	return readNumber(in, numberFlag{"disk", 0, sizeMax, 0, &r.DiskMiB})
}

func readVersion(in *frame.Invocation, flag, example string, gpus int, into *string) error {
	if !given(in, flag, into) || *into == "" {
		return nil
	}
	const majorMax = 49 // 80 is sm_80 without its dot
	version := cuda.Parse(*into)
	switch {
	case gpus == 0:
		return frame.Invalidf("add --gpu any", "--%s: needs a GPU (got %q)", flag, frame.Short(*into))
	case flag == "cuda" && strings.EqualFold(*into, nomad.AnyCUDA):
		*into = nomad.AnyCUDA
	case !version.Known() || version.Major > majorMax:
		return frame.Invalidf("", "--%s: must be a version such as %s (got %q)", flag, example, frame.Short(*into))
	default:
		*into = version.String()
	}
	return nil
}

// fitRun reads what a run requires of its host from the flags and its image, which it pins.
func fitRun(in *frame.Invocation, o *frame.JobOptions) error {
	if err := readRequirements(in, &o.Requires, o.GPUs); err != nil {
		return err
	}
	o.Requires.ImageCUDA = cuda.InTag(o.Image).String()
	if err := readDefaultCUDA(in, &o.Requires, o.GPUs); err != nil {
		return err
	}
	if in.Deps.ReadImage == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(in.CLI.Context, in.Timeout)
	defer cancel()
	image, err := in.Deps.ReadImage(ctx, o.Image)
	if image.Warning != "" {
		in.Hint("%s", image.Warning)
	}
	if err != nil { // hosts may have the access that this machine lacks, and report a missing image at no cost
		if missing, ok := errors.AsType[*app.Error](err); ok && missing.Exit == frame.ExitNotFound {
			in.Hint("the registry has no image %s, so the run will fail unless the hosts have access that this machine lacks", o.Image)
		}
		if image.Warning != "" && !strings.Contains(o.Image, "@") {
			in.Hint("the host will resolve the tag itself; if it can't either, it may run an older image with that tag")
		}
		if o.GPUs > 0 && o.Requires.CUDA+o.Requires.ImageCUDA == "" {
			in.Hint("the image's CUDA version is unknown, so any driver is taken; --cuda sets one")
		}
		return nil
	}
	o.Image, o.ImageBytes, o.Requires.ImageCUDA = image.Pinned, image.Bytes, image.CUDA
	o.Requires.LackedArch = image.LackedArch
	return readDefaultCUDA(in, &o.Requires, o.GPUs)
}
