package nomadplugin

import "github.com/joulecloud/joule/driver/nomadplugin/nomadpb"

// Fields is a block's content: its attributes and blocks by their names.
func Fields(fields map[string]*nomadpb.Spec) *nomadpb.Spec {
	return &nomadpb.Spec{Block: &nomadpb.Spec_Object{Object: &nomadpb.Object{Attributes: fields}}}
}

// Attr describes an optional attribute. kind is an HCL type.
func Attr(name, kind string) *nomadpb.Spec {
	return &nomadpb.Spec{Block: &nomadpb.Spec_Attr{Attr: &nomadpb.Attr{Name: name, Type: kind}}}
}

// AttrOr describes an attribute with a default value, which is an HCL expression.
func AttrOr(name, kind, value string) *nomadpb.Spec {
	literal := &nomadpb.Spec{Block: &nomadpb.Spec_Literal{Literal: &nomadpb.Literal{Value: value}}}
	return &nomadpb.Spec{Block: &nomadpb.Spec_Default{Default: &nomadpb.Default{Primary: Attr(name, kind), Default: literal}}}
}

// Block describes a block that may appear at most once.
func Block(name string, content *nomadpb.Spec) *nomadpb.Spec {
	return &nomadpb.Spec{Block: &nomadpb.Spec_BlockValue{BlockValue: &nomadpb.Block{Name: name, Nested: content}}}
}

// Blocks describes a block that may be repeated.
func Blocks(name string, content *nomadpb.Spec) *nomadpb.Spec {
	return &nomadpb.Spec{Block: &nomadpb.Spec_BlockList{BlockList: &nomadpb.BlockList{Name: name, Nested: content}}}
}

// Map describes a block with arbitrary attribute names, all of one type.
func Map(name, kind string) *nomadpb.Spec {
	return &nomadpb.Spec{Block: &nomadpb.Spec_BlockAttrs{BlockAttrs: &nomadpb.BlockAttrs{Name: name, Type: kind}}}
}
