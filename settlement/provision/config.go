package provision

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/gohcl"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

// ownKeys are the keys of server.hcl that a server doesn't pass on.
var ownKeys = []string{"name", "data_dir", "listen", "api_advertise", "raft_addr", "raft_advertise", "bootstrap_expect", "retry_join",
	"cert_file", "key_file", "raft_cert_file", "raft_key_file", "trust_clock"}

// Config is a server.hcl that is being edited. It keeps comments.
type Config struct{ file *hclwrite.File }

// NewConfig returns an empty configuration.
func NewConfig() Config { return Config{hclwrite.NewEmptyFile()} }

// ReadConfig reads a file.
func ReadConfig(path string) (Config, error) {
	text, err := textfile.ReadConfig(path, textfile.ConfigMax)
	if err != nil {
		return Config{}, err
	}
	return parseConfig(path, text)
}

func parseConfig(name string, text []byte) (Config, error) {
	file, faults := hclwrite.ParseConfig(append(text, '\n'), name, hcl.InitialPos)
	if faults.HasErrors() {
		return Config{}, faults
	}
	return Config{file}, nil
}

// Bytes returns the file's text.
func (c Config) Bytes() []byte { return c.file.Bytes() }

// Has reports whether a key is set.
func (c Config) Has(key string) bool { return c.file.Body().GetAttribute(key) != nil }

// Default sets a key, unless it is set already or the value is "".
func (c Config) Default(key, value string) {
	if value != "" && !c.Has(key) {
		c.file.Body().SetAttributeValue(key, cty.StringVal(value))
	}
}

// SetInBlock sets a key of a block without labels, which it adds if need be.
func (c Config) SetInBlock(name, key, value string) { c.set(name+"."+key, cty.StringVal(value)) }

// HasBlock reports whether there is a block without labels.
func (c Config) HasBlock(name string) bool { return c.file.Body().FirstMatchingBlock(name, nil) != nil }

// Get returns the text that a key such as "backup.s3.url" has, or "".
func (c Config) Get(path string) string {
	names := strings.Split(path, ".")
	body := c.file.Body()
	for _, name := range names[:len(names)-1] {
		block := body.FirstMatchingBlock(name, nil)
		if block == nil {
			return ""
		}
		body = block.Body()
	}
	text, _ := textOf(body, names[len(names)-1]) // the server's own check reports a value that is no text
	return text
}

// Set sets a key such as "backup.s3.url", unless the value is "". It adds the blocks that are missing.
func (c Config) Set(path, value string) {
	if value != "" {
		c.set(path, cty.StringVal(value))
	}
}

// SetNumber is Set for a number.
func (c Config) SetNumber(path string, value int64) { c.set(path, cty.NumberIntVal(value)) }

func (c Config) set(path string, value cty.Value) {
	names := strings.Split(path, ".")
	body := c.file.Body()
	for _, name := range names[:len(names)-1] {
		block := body.FirstMatchingBlock(name, nil)
		if block == nil {
			block = body.AppendNewBlock(name, nil)
		}
		body = block.Body()
	}
	body.SetAttributeValue(names[len(names)-1], value)
}

// textOf returns the value of a key, or "" if it is missing.
func textOf(body *hclwrite.Body, key string) (text string, _ error) {
	attribute := body.GetAttribute(key)
	if attribute == nil {
		return "", nil
	}
	expr, faults := hclsyntax.ParseExpression(attribute.Expr().BuildTokens(nil).Bytes(), key, hcl.InitialPos)
	faults = faults.Extend(gohcl.DecodeExpression(expr, nil, &text))
	if faults.HasErrors() {
		return "", faults
	}
	return text, nil
}

// SetList sets a key to a list of strings.
func (c Config) SetList(key string, values []string) {
	var list []cty.Value
	for _, v := range values {
		list = append(list, cty.StringVal(v))
	}
	c.file.Body().SetAttributeValue(key, cty.TupleVal(list))
}

// Pack removes the server's own keys, and returns the rest with the files that it names.
func (c Config) Pack() (*joulev1.ServerFiles, error) { return c.packWithout(ownKeys) }

func (c Config) packWithout(keys []string) (*joulev1.ServerFiles, error) {
	for _, key := range keys {
		c.file.Body().RemoveAttribute(key)
	}
	out := &joulev1.ServerFiles{Config: c.Bytes(), Files: map[string][]byte{}}
	return out, eachFile(c.file.Body(), func(_ *hclwrite.Body, _, path string) (err error) {
		if _, isRead := out.Files[path]; isRead { // it may be a pipe
			return nil
		}
		out.Files[path], err = textfile.Read(path)
		return err
	})
}

// Unpack adds the packed keys and blocks that c lacks. It has write store each file under a name
// without a directory, and points the file's key to the path that write returns.
func (c Config) Unpack(packed *joulev1.ServerFiles, write func(name string, content []byte) (path string, err error)) error {
	shared, err := parseConfig("the other server's configuration", packed.Config)
	if err != nil {
		return err
	}
	from, to := shared.file.Body(), c.file.Body()
	err = eachFile(from, func(body *hclwrite.Body, key, path string) error {
		path, err := write(filepath.Base(path), packed.Files[path])
		body.SetAttributeValue(key, cty.StringVal(path))
		return err
	})
	for _, key := range slices.Sorted(maps.Keys(from.Attributes())) {
		if !c.Has(key) {
			to.SetAttributeRaw(key, from.GetAttribute(key).Expr().BuildTokens(nil))
		}
	}
	// Some blocks repeat without a label, so decide before adding any.
	missing := slices.DeleteFunc(from.Blocks(), func(block *hclwrite.Block) bool {
		return to.FirstMatchingBlock(block.Type(), block.Labels()) != nil
	})
	for _, block := range missing {
		to.AppendNewline()
		to.AppendBlock(block)
	}
	return err
}

// eachFile calls visit for every key that names a file, in blocks too.
func eachFile(body *hclwrite.Body, visit func(body *hclwrite.Body, key, path string) error) error {
	for _, key := range slices.Sorted(maps.Keys(body.Attributes())) {
		if !strings.HasSuffix(key, "_file") {
			continue
		}
		path, err := textOf(body, key)
		if err != nil {
			return err
		}
		if path == "" {
			continue
		}
		if err := visit(body, key, path); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	for _, block := range body.Blocks() {
		if err := eachFile(block.Body(), visit); err != nil {
			return err
		}
	}
	return nil
}
