package agenttest

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/ext/typeexpr"
	"github.com/hashicorp/hcl/v2/hcldec"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	hcljson "github.com/hashicorp/hcl/v2/json"
	"github.com/zclconf/go-cty/cty"
	ctyjson "github.com/zclconf/go-cty/cty/json"
	"github.com/zclconf/go-cty/cty/msgpack"

	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// Parse reads the content of a config block as an agent does, by the driver's schema,
// and decodes it as the driver does.
func Parse(t *testing.T, schema *nomadpb.Spec, text string, into any) {
	t.Helper()
	b, err := encode(schema, text)
	if err != nil {
		t.Fatalf("%s\n%v", text, err)
	}
	if err := nomadplugin.Decode(b, into); err != nil {
		t.Fatal(err)
	}
}

// encode converts HCL to MessagePack by way of JSON, as happens to a job on its way to an
// agent. That is why a block and a list of maps are interchangeable.
func encode(schema *nomadpb.Spec, text string) ([]byte, error) {
	file, diags := hclsyntax.ParseConfig([]byte(text), "config.hcl", hcl.InitialPos)
	if diags.HasErrors() {
		return nil, diags
	}
	content, err := values(file.Body.(*hclsyntax.Body))
	if err != nil {
		return nil, err
	}
	b, err := json.Marshal(content)
	if err != nil {
		return nil, err
	}
	job, diags := hcljson.Parse(b, "config.json")
	if diags.HasErrors() {
		return nil, diags
	}
	spec, err := decoder(schema)
	if err != nil {
		return nil, err
	}
	v, diags := hcldec.Decode(job.Body, spec, nil)
	if diags.HasErrors() {
		return nil, diags
	}
	return msgpack.Marshal(v, v.Type())
}

func values(body *hclsyntax.Body) (map[string]any, error) {
	out := map[string]any{}
	for name, attr := range body.Attributes {
		v, diags := attr.Expr.Value(nil)
		if diags.HasErrors() {
			return nil, diags
		}
		b, err := ctyjson.Marshal(v, v.Type())
		if err != nil {
			return nil, err
		}
		out[name] = json.RawMessage(b)
	}
	for _, block := range body.Blocks {
		content, err := values(block.Body)
		if err != nil {
			return nil, err
		}
		list, _ := out[block.Type].([]any)
		out[block.Type] = append(list, content)
	}
	return out, nil
}

// decoder converts a plugin's schema to an hcldec.Spec.
func decoder(s *nomadpb.Spec) (hcldec.Spec, error) {
	switch s := s.GetBlock().(type) {
	case *nomadpb.Spec_Object:
		out := hcldec.ObjectSpec{}
		for name, field := range s.Object.Attributes {
			d, err := decoder(field)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			out[name] = d
		}
		return out, nil
	case *nomadpb.Spec_Attr:
		kind, err := typeOf(s.Attr.Type)
		return &hcldec.AttrSpec{Name: s.Attr.Name, Type: kind, Required: s.Attr.Required}, err
	case *nomadpb.Spec_BlockAttrs:
		kind, err := typeOf(s.BlockAttrs.Type)
		return &hcldec.BlockAttrsSpec{TypeName: s.BlockAttrs.Name, ElementType: kind, Required: s.BlockAttrs.Required}, err
	case *nomadpb.Spec_BlockValue:
		nested, err := decoder(s.BlockValue.Nested)
		return &hcldec.BlockSpec{TypeName: s.BlockValue.Name, Nested: nested, Required: s.BlockValue.Required}, err
	case *nomadpb.Spec_BlockList:
		nested, err := decoder(s.BlockList.Nested)
		return &hcldec.BlockListSpec{TypeName: s.BlockList.Name, Nested: nested}, err
	case *nomadpb.Spec_Default:
		first, err := decoder(s.Default.Primary)
		if err != nil {
			return nil, err
		}
		other, err := decoder(s.Default.Default)
		return &hcldec.DefaultSpec{Primary: first, Default: other}, err
	case *nomadpb.Spec_Literal:
		e, diags := hclsyntax.ParseExpression([]byte(s.Literal.Value), "schema", hcl.InitialPos)
		if diags.HasErrors() {
			return nil, diags
		}
		v, diags := e.Value(nil)
		if diags.HasErrors() {
			return nil, diags
		}
		return &hcldec.LiteralSpec{Value: v}, nil
	}
	return nil, fmt.Errorf("a schema may not have %T", s.GetBlock())
}

func typeOf(text string) (cty.Type, error) {
	e, diags := hclsyntax.ParseExpression([]byte(text), "schema", hcl.InitialPos)
	if diags.HasErrors() {
		return cty.NilType, diags
	}
	kind, diags := typeexpr.TypeConstraint(e)
	if diags.HasErrors() {
		return cty.NilType, diags
	}
	return kind, nil
}
