package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/terraform-plugin-framework-validators/int64validator"
	"github.com/hashicorp/terraform-plugin-framework-validators/mapvalidator"
	"github.com/hashicorp/terraform-plugin-framework-validators/stringvalidator"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/int64default"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/planmodifier"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/stringdefault"
	"github.com/hashicorp/terraform-plugin-framework/schema/validator"
	"github.com/hashicorp/terraform-plugin-framework/types"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
)

// formattedString returns a required attribute in format f.
func formattedString[T comparable](f textFormat[T], description string) schema.StringAttribute {
	return schema.StringAttribute{Required: true, Description: description + " It is " + f.what + ".",
		Validators: []validator.String{f}, PlanModifiers: []planmodifier.String{f}}
}

type offerModel struct {
	pricesModel
	Host    types.String `tfsdk:"host"`
	Standby types.Int64  `tfsdk:"standby_percent"`
}

func newOffer() resource.Resource {
	attributes := map[string]schema.Attribute{
		"host": immutableString("The host's name."),
		"standby_percent": schema.Int64Attribute{Optional: true, Computed: true, Default: int64default.StaticInt64(0),
			Description: "Standby price, as a percentage of these prices. Default: 0.", Validators: []validator.Int64{int64validator.Between(0, 100)}},
	}
	for i, f := range new(pricesModel).fields() {
		a := formattedString(usd, f.inOffer+" Default: 0.")
		a.Required, a.Optional, a.Computed, a.Default = false, true, true, stringdefault.StaticString("0")
		attributes[dimension.Table[i].Name] = a
	}
	return &resourceType[offerModel]{
		name: "offer", findConflict: offerConflict, hostAttribute: "host",
		schema:         schema.Schema{Description: "A host's prices. Each new lease uses the prices at its start.", Attributes: attributes},
		destroyWarning: "An offer can't be deleted: it stays in force until it is replaced or the host is retired.",
		create:         setOffer, update: setOffer,
		read: func(ctx context.Context, c api, m *offerModel) (bool, error) {
			h, err := hostNamed(ctx, c, m.Host.ValueString())
			if err != nil || h == nil || h.Offer == nil {
				return false, err
			}
			prices := h.Offer.Vector()
			for i, f := range m.fields() {
				*f.value = usd.refresh(*f.value, prices[i])
			}
			m.Standby = types.Int64Value(int64(h.StandbyPercent))
			return true, nil
		},
		fromImportID:    func(id string) (offerModel, error) { return offerModel{Host: types.StringValue(id)}, nil },
		errorAttributes: map[joulev1.ErrorReason]string{joulev1.ErrorReason_ERROR_REASON_NOT_FOUND: "host", joulev1.ErrorReason_ERROR_REASON_CLOSED: "host"},
	}
}

func setOffer(ctx context.Context, c api, m *offerModel) error {
	name := m.Host.ValueString()
	host, err := hostNamed(ctx, c, name)
	if err != nil {
		return err
	}
	prices, before := new(joulev1.Prices), host.GetOffer().Vector()
	for i, f := range m.fields() {
		// An extra price that stays 0 is left out, so that the request passes during a rolling upgrade.
		if nusd := usd.value(*f.value); i < dimension.Core || nusd != 0 || before[i] != 0 {
			prices.Set(i, nusd)
		}
	}
	err = callIdempotent(ctx, func(key string) error {
		_, err := c.SetOffer(ctx, &joulev1.SetOfferRequest{Key: key, Host: name, StandbyPercent: uint32(m.Standby.ValueInt64()), Prices: prices})
		return err
	})
	if err != nil || prices.FirstMissingIn(host.GetOffer()) == "" {
		return err
	}
	// An older server ignores prices that it doesn't know, so the offer is read back.
	if host, err = hostNamed(ctx, c, name); err != nil {
		return err
	}
	if missing := prices.FirstMissingIn(host.GetOffer()); missing != "" {
		return fmt.Errorf("%s: the server is too old for this price and has set the offer without it: upgrade the servers", missing)
	}
	return nil
}

// policyDestroyWarning tells the user that a destroy leaves a policy in force.
const policyDestroyWarning = "A policy can't be deleted: it stays in force until it is replaced."

// policyID is the id under which the one policy of a kind is imported.
const policyID = "policy"

func importPolicy[M any](id string) (m M, err error) {
	if id != policyID {
		err = errors.New("there is one in a cluster: import it as " + policyID)
	}
	return m, err
}

type stakePolicyModel struct {
	Base   types.String `tfsdk:"base_per_host"`
	Factor types.String `tfsdk:"factor"`
	Unbond types.String `tfsdk:"unbond"`
}

func newStakePolicy() resource.Resource {
	set := func(ctx context.Context, c api, m *stakePolicyModel) error {
		_, err := c.SetStakePolicy(ctx, &joulev1.SetStakePolicyRequest{Key: newIdempotencyKey(), Policy: &joulev1.StakePolicy{
			BasePerHostNj: joules.value(m.Base), FactorPpm: factor.value(m.Factor), UnbondMs: period.value(m.Unbond)}})
		return err
	}
	return &resourceType[stakePolicyModel]{
		name: "stake_policy",
		schema: schema.Schema{Description: "The stake that suppliers must hold. A cluster has one stake policy.", Attributes: map[string]schema.Attribute{
			"base_per_host": formattedString(joules, "Stake for each enrolled host."),
			"factor":        formattedString(factor, "Stake for open leases, as a share of their hourly value."),
			"unbond":        formattedString(period, "The unbonding period, during which the stake can still be fined."),
		}},
		destroyWarning: policyDestroyWarning, create: set, update: set, fromImportID: importPolicy[stakePolicyModel],
		read: func(ctx context.Context, c api, m *stakePolicyModel) (bool, error) {
			p, err := c.GetPolicy(ctx, &joulev1.GetPolicyRequest{})
			if err != nil {
				return false, err
			}
			m.Base, m.Factor, m.Unbond = joules.refresh(m.Base, p.Stake.GetBasePerHostNj()), factor.refresh(m.Factor, p.Stake.GetFactorPpm()), period.refresh(m.Unbond, p.Stake.GetUnbondMs())
			return true, nil
		},
	}
}

type rateGuardModel struct {
	MaxAge    types.String `tfsdk:"max_age"`
	Deviation types.String `tfsdk:"deviation"`
	Window    types.String `tfsdk:"window"`
}

func newRateGuard() resource.Resource {
	set := func(ctx context.Context, c api, m *rateGuardModel) error {
		_, err := c.SetRateGuard(ctx, &joulev1.SetRateGuardRequest{Key: newIdempotencyKey(), Guard: &joulev1.RateGuard{
			MaxAgeMs: period.value(m.MaxAge), DeviationPpm: share.value(m.Deviation), WindowMs: period.value(m.Window)}})
		return err
	}
	return &resourceType[rateGuardModel]{
		name: "rate_guard",
		schema: schema.Schema{Description: "When a stale or outlying exchange rate pauses conversion. A cluster has one guard.", Attributes: map[string]schema.Attribute{
			"max_age":   formattedString(period, "Age after which a rate is stale; 0s disables the check."),
			"deviation": formattedString(share, "Largest allowed deviation from the average; 0% disables the check."),
			"window":    formattedString(period, "The averaging window."),
		}},
		destroyWarning: policyDestroyWarning, create: set, update: set, fromImportID: importPolicy[rateGuardModel],
		read: func(ctx context.Context, c api, m *rateGuardModel) (bool, error) {
			p, err := c.GetPolicy(ctx, &joulev1.GetPolicyRequest{})
			if err != nil {
				return false, err
			}
			m.MaxAge, m.Deviation, m.Window = period.refresh(m.MaxAge, p.Guard.GetMaxAgeMs()), share.refresh(m.Deviation, p.Guard.GetDeviationPpm()), period.refresh(m.Window, p.Guard.GetWindowMs())
			return true, nil
		},
	}
}

type fineScheduleModel struct {
	Appeal types.String             `tfsdk:"appeal"`
	Repeat types.String             `tfsdk:"repeat"`
	DayCap types.String             `tfsdk:"day_cap"`
	Rules  map[string]fineRuleModel `tfsdk:"rules"`
}

type fineRuleModel struct {
	Share  types.String `tfsdk:"share"`
	Grace  types.Int64  `tfsdk:"grace"`
	Repeat types.String `tfsdk:"repeat"`
	Remedy types.String `tfsdk:"remedy"`
}

func newFineSchedule() resource.Resource {
	set := func(ctx context.Context, c api, m *fineScheduleModel) error {
		s := &joulev1.FineSchedule{AppealMs: period.value(m.Appeal), RepeatMs: period.value(m.Repeat), DayCapPpm: share.value(m.DayCap)}
		for reason, r := range m.Rules {
			s.Rules = append(s.Rules, &joulev1.FineRule{Reason: reason, SharePpm: share.value(r.Share), Grace: uint32(r.Grace.ValueInt64()),
				RepeatPpm: factor.value(r.Repeat), RemedyMs: period.value(r.Remedy)})
		}
		_, err := c.SetFineSchedule(ctx, &joulev1.SetFineScheduleRequest{Key: newIdempotencyKey(), Schedule: s})
		return err
	}
	return &resourceType[fineScheduleModel]{
		name: "fine_schedule",
		schema: schema.Schema{Description: "The schedule of fines. A cluster has one schedule.", Attributes: map[string]schema.Attribute{
			"appeal":  formattedString(period, "A fine is final after this time."),
			"repeat":  formattedString(period, "Offences within this time count as repeats."),
			"day_cap": formattedString(share, "Maximum share of the required stake that can be fined in 24 hours."),
			"rules": schema.MapNestedAttribute{Required: true, Description: "Rules by reason: equivocation, host lost or breach. A reason without a rule can't be fined.",
				Validators: []validator.Map{mapvalidator.KeysAre(stringvalidator.OneOf("equivocation", "host lost", "breach"))},
				NestedObject: schema.NestedAttributeObject{Attributes: map[string]schema.Attribute{
					"share": formattedString(share, "The fine, as a share of the required stake."),
					"grace": schema.Int64Attribute{Required: true, Description: "Number of offences within the repeat window that are not fined.",
						Validators: []validator.Int64{int64validator.Between(0, 1<<32-1)}},
					"repeat": formattedString(factor, "Each further fine is this share of the previous fine."),
					"remedy": formattedString(period, "The harmed customer receives the lease's value for this duration, up to the amount of the fine."),
				}}},
		}},
		destroyWarning: policyDestroyWarning, create: set, update: set, fromImportID: importPolicy[fineScheduleModel],
		read: func(ctx context.Context, c api, m *fineScheduleModel) (bool, error) {
			p, err := c.GetPolicy(ctx, &joulev1.GetPolicyRequest{})
			if err != nil {
				return false, err
			}
			f := p.GetFines()
			m.Appeal, m.Repeat, m.DayCap = period.refresh(m.Appeal, f.GetAppealMs()), period.refresh(m.Repeat, f.GetRepeatMs()), share.refresh(m.DayCap, f.GetDayCapPpm())
			rules := map[string]fineRuleModel{}
			for _, r := range f.GetRules() {
				old := m.Rules[r.Reason]
				rules[r.Reason] = fineRuleModel{Share: share.refresh(old.Share, r.SharePpm), Grace: types.Int64Value(int64(r.Grace)),
					Repeat: factor.refresh(old.Repeat, r.RepeatPpm), Remedy: period.refresh(old.Remedy, r.RemedyMs)}
			}
			m.Rules = rules
			return true, nil
		},
	}
}
