package main

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-log/tflog"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
)

// callTimeout bounds the calls for one resource.
const callTimeout = 30 * time.Second

// resourceType implements a resource whose model is M.
type resourceType[M any] struct {
	name   string // after joule_
	schema schema.Schema
	// destroyWarning tells the user, at plan time, what a destroy leaves in the ledger.
	destroyWarning string

	create  func(ctx context.Context, c api, m *M) error
	read    func(ctx context.Context, c api, m *M) (found bool, err error)
	update  func(ctx context.Context, c api, m *M) error // nil: nothing of it can change
	destroy func(ctx context.Context, c api, m *M) error // nil: it is only forgotten
	// findConflict checks whether an existing object prevents create; nil: none can.
	findConflict func(ctx context.Context, c api, m *M) (*conflict, error)
	// hostAttribute is the attribute that names the resource's host; "": it has none.
	hostAttribute string
	// fromImportID builds the model that read needs from an import id.
	fromImportID func(id string) (M, error)
	// errorAttributes maps a refusal's reason to the attribute that caused it.
	errorAttributes map[joulev1.ErrorReason]string

	api api
}

func (k *resourceType[M]) Metadata(_ context.Context, req resource.MetadataRequest, resp *resource.MetadataResponse) {
	resp.TypeName = req.ProviderTypeName + "_" + k.name
}

func (k *resourceType[M]) Schema(_ context.Context, _ resource.SchemaRequest, resp *resource.SchemaResponse) {
	resp.Schema = k.schema
}

func (k *resourceType[M]) Configure(_ context.Context, req resource.ConfigureRequest, _ *resource.ConfigureResponse) {
	k.api, _ = req.ProviderData.(api) // nil while Terraform only validates
}

func (k *resourceType[M]) ModifyPlan(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	if req.Plan.Raw.IsNull() && k.destroyWarning != "" {
		resp.Diagnostics.AddWarning("Destroying joule_"+k.name+" leaves something", k.destroyWarning)
	}
	var m M
	if req.Plan.Raw.IsNull() || k.api == nil || k.findConflict == nil || req.Plan.Get(ctx, &m).HasError() {
		return
	}
	// Errors are ignored here, since Create checks again.
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	if req.State.Raw.IsNull() {
		if o, err := k.findConflict(ctx, k.api, &m); err == nil && o != nil {
			o.report(&resp.Diagnostics)
		}
		return
	}
	// A host that was retired elsewhere stays in the state: it can't be made again.
	var name string
	if k.hostAttribute == "" || req.State.GetAttribute(ctx, path.Root(k.hostAttribute), &name).HasError() {
		return
	}
	if h, _ := hostNamed(ctx, k.api, name); h.GetRetired() {
		if o := retiredConflict(k.hostAttribute, name); resp.Plan.Raw.Equal(req.State.Raw) {
			resp.Diagnostics.AddAttributeWarning(path.Root(o.attribute), o.summary, o.detail)
		} else {
			o.report(&resp.Diagnostics)
		}
	}
}

func (k *resourceType[M]) Create(ctx context.Context, req resource.CreateRequest, resp *resource.CreateResponse) {
	var m M
	resp.Diagnostics.Append(req.Plan.Get(ctx, &m)...)
	if !resp.Diagnostics.HasError() && k.findConflict != nil {
		k.try(ctx, &resp.Diagnostics, func(ctx context.Context) error {
			o, err := k.findConflict(ctx, k.api, &m)
			if err == nil && o != nil {
				o.report(&resp.Diagnostics)
			}
			return err
		})
	}
	if !resp.Diagnostics.HasError() && k.try(ctx, &resp.Diagnostics, func(ctx context.Context) error { return k.create(ctx, k.api, &m) }) {
		resp.Diagnostics.Append(resp.State.Set(ctx, &m)...)
	}
}

func (k *resourceType[M]) Read(ctx context.Context, req resource.ReadRequest, resp *resource.ReadResponse) {
	var m M
	resp.Diagnostics.Append(req.State.Get(ctx, &m)...)
	if resp.Diagnostics.HasError() {
		return
	}
	found := false
	ok := k.try(ctx, &resp.Diagnostics, func(ctx context.Context) (err error) {
		found, err = k.read(ctx, k.api, &m)
		return err
	})
	switch {
	case !ok:
	case found:
		resp.Diagnostics.Append(resp.State.Set(ctx, &m)...)
	default:
		resp.State.RemoveResource(ctx)
	}
}

func (k *resourceType[M]) Update(ctx context.Context, req resource.UpdateRequest, resp *resource.UpdateResponse) {
	var m M
	resp.Diagnostics.Append(req.Plan.Get(ctx, &m)...)
	if resp.Diagnostics.HasError() {
		return
	}
	if k.update == nil {
		resp.Diagnostics.AddError("The ledger can't change this", "Nothing of a joule_"+k.name+" can be changed.")
		return
	}
	if k.try(ctx, &resp.Diagnostics, func(ctx context.Context) error { return k.update(ctx, k.api, &m) }) {
		resp.Diagnostics.Append(resp.State.Set(ctx, &m)...)
	}
}

func (k *resourceType[M]) Delete(ctx context.Context, req resource.DeleteRequest, resp *resource.DeleteResponse) {
	var m M
	resp.Diagnostics.Append(req.State.Get(ctx, &m)...)
	if k.destroy != nil && !resp.Diagnostics.HasError() {
		k.try(ctx, &resp.Diagnostics, func(ctx context.Context) error { return k.destroy(ctx, k.api, &m) })
	}
}

func (k *resourceType[M]) ImportState(ctx context.Context, req resource.ImportStateRequest, resp *resource.ImportStateResponse) {
	m, err := k.fromImportID(req.ID)
	if err != nil {
		resp.Diagnostics.AddError("This can't be imported", err.Error())
		return
	}
	resp.Diagnostics.Append(resp.State.Set(ctx, &m)...)
}

// try runs call with a timeout, and reports whether it succeeded. It adds an error to
// diags, attached to the attribute at fault if that is known.
func (k *resourceType[M]) try(ctx context.Context, diags *diag.Diagnostics, call func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := call(ctx)
	if err == nil {
		return true
	}
	if w, ok := errors.AsType[*warning](err); ok {
		diags.AddWarning(w.summary, w.detail)
		return true
	}
	tflog.Debug(ctx, "refused", map[string]any{"resource": k.name, "error": err.Error()})
	summary, detail := explain(err)
	var refused *client.Error
	if errors.As(err, &refused) {
		attribute := k.errorAttributes[refused.Reason]
		if field, _, ok := strings.Cut(refused.Message, " "); ok && k.schema.Attributes[strings.TrimSuffix(field, ":")] != nil {
			attribute = strings.TrimSuffix(field, ":") // the message begins with it
		}
		if attribute != "" {
			diags.AddAttributeError(path.Root(attribute), summary, detail)
			return false
		}
	}
	diags.AddError(summary, detail)
	return false
}

// warning is returned by a call that succeeded, but left something for the user to do.
type warning struct{ summary, detail string }

func (w *warning) Error() string { return w.summary }

// explain turns an error into a diagnostic's summary and detail, with advice.
func explain(err error) (summary, detail string) {
	if unanswered(err) {
		return "No settlement server answers", err.Error() + "\n\nThe change may or may not have taken effect. Apply again: nothing is created twice, and the plan names what has to be imported."
	}
	var refused *client.Error
	if errors.As(err, &refused) {
		switch refused.Reason {
		case joulev1.ErrorReason_ERROR_REASON_FORBIDDEN, joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED:
			return "The token doesn't allow this", refused.Message + "\n\nThe provider's token_file, or JOULE_TOKEN_FILE, says who you are."
		case joulev1.ErrorReason_ERROR_REASON_EXISTS:
			return "It exists already", refused.Message + "\n\nIf it is this one, import it."
		}
		return "The settlement server refuses", refused.Message
	}
	return "The call failed", err.Error()
}

func unanswered(err error) bool {
	var unreachable *client.UnreachableError
	var cut *connect.Error // while the answer was on its way
	return errors.As(err, &unreachable) || errors.As(err, &cut)
}

// callIdempotent repeats a call under one idempotency key until a server answers or ctx
// ends. The key is random: a key derived from the values would give a second Terraform
// state the first one's answer.
func callIdempotent(ctx context.Context, call func(key string) error) error {
	for key := newIdempotencyKey(); ; {
		err := call(key)
		if !unanswered(err) {
			return err
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return err
		}
	}
}

// newIdempotencyKey returns a random key. Setting a value twice is harmless, but a key
// derived from the value would prevent ever setting it back.
func newIdempotencyKey() string { return "terraform-" + rand.Text() }
