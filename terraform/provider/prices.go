package main

import (
	"github.com/hashicorp/terraform-plugin-framework/types"

	"github.com/joulecloud/joule/settlement/dimension"
)

// pricesModel has a field for each row of dimension.Table, because the framework maps
// attributes to struct fields.
type pricesModel struct {
	Base    types.String `tfsdk:"base"`
	CPU     types.String `tfsdk:"cpu"`
	GPU     types.String `tfsdk:"gpu"`
	Memory  types.String `tfsdk:"memory"`
	Traffic types.String `tfsdk:"traffic"`
	Disk    types.String `tfsdk:"disk"`
}

// priceField is a field of pricesModel, with its descriptions in joule_offer and joule_hosts.
type priceField struct {
	value            *types.String
	inOffer, inHosts string
}

// fields returns the fields by dimension. It doesn't compile while one is missing.
func (m *pricesModel) fields() [dimension.Count]priceField {
	return [...]priceField{
		{&m.Base, "USD an hour for a task.", "For a task."},
		{&m.CPU, "USD an hour for a core, as used.", "For a core."},
		{&m.GPU, "USD an hour for a GPU, as held.", "For a GPU."},
		{&m.Memory, "USD an hour for a GiB, as reserved.", "For a GiB."},
		{&m.Traffic, "USD for a GiB to or from the internet.", "For a GiB to or from the internet, not by the hour."},
		{&m.Disk, "USD an hour for a GiB of disk, as held.", "For a GiB of disk."},
	}
}
