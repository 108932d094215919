package join

import (
	"bytes"
	"context"
	"errors"
	"os"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/settlement/textfile"
)

const (
	hostdUnit = "joule-hostd"
	relayUnit = "joule-relay"
)

// readConfig returns hostd.hcl for editing, with its comments.
func readConfig() (*hclwrite.File, error) {
	text, err := textfile.ReadConfig(ConfigFile, textfile.ConfigMax)
	if err != nil {
		return nil, err
	}
	file, faults := hclwrite.ParseConfig(append(bytes.TrimSpace(text), '\n'), ConfigFile, hcl.InitialPos)
	if faults.HasErrors() {
		return nil, faults
	}
	return file, nil
}

// checkConfig loads an edited hostd.hcl before it is written.
func checkConfig(file *hclwrite.File) (cfg hostd.Config, _ error) {
	const draft = ConfigFile + ".draft.hcl"
	err := os.WriteFile(draft, file.Bytes(), 0o600)
	if err == nil {
		cfg, err = hostd.Load(draft)
	}
	if err = errors.Join(err, os.Remove(draft)); err != nil {
		return cfg, errors.New(strings.ReplaceAll(err.Error(), draft, ConfigFile))
	}
	return cfg, nil
}

// block returns the body of a block, which it adds if needed. A block on one line is opened up,
// because HCL allows only one key there.
func block(parent *hclwrite.Body, name string) *hclwrite.Body {
	old := parent.FirstMatchingBlock(name, nil)
	if old != nil && bytes.Contains(old.Body().BuildTokens(nil).Bytes(), []byte("\n")) {
		return old.Body()
	}
	body := parent.AppendNewBlock(name, nil).Body()
	if old != nil {
		for key, value := range old.Body().Attributes() {
			body.SetAttributeRaw(key, value.Expr().BuildTokens(nil))
		}
		parent.RemoveBlock(old)
	}
	return body
}

func stringList(values []string) cty.Value {
	var list []cty.Value
	for _, v := range values {
		list = append(list, cty.StringVal(v))
	}
	return cty.TupleVal(list)
}

func (s *setup) startHostd(ctx context.Context) error {
	if err := s.keepRunning(ctx, hostdUnit, "runs tasks and measures what they use", ConfigFile, proxyFile); err != nil {
		return err
	}
	// A reload keeps users' connections, but also the relay's environment.
	if startedBefore(ctx, relayUnit, proxyFile) {
		return systemctl(ctx, "try-restart", relayUnit)
	}
	if startedBefore(ctx, relayUnit, ConfigFile) {
		return systemctl(ctx, "try-reload-or-restart", relayUnit)
	}
	return nil
}

func (s *setup) stopHostd(ctx context.Context) error {
	s.Say("Stopping %s.", hostdUnit)
	return errors.Join(systemctl(ctx, "disable", "--quiet", "--now", hostdUnit), systemctl(ctx, "stop", relayUnit))
}
