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

// patience bounds the calls for one resource.
const patience = 30 * time.Second

// kind is one type of resource, whose attributes are an M.
type kind[M any] struct {
	name   string // after joule_
	schema schema.Schema
	// stays is what a destroy leaves in the ledger, in words. It is said at plan time.
	stays string

	create  func(ctx context.Context, c api, m *M) error
	read    func(ctx context.Context, c api, m *M) (found bool, err error)
	update  func(ctx context.Context, c api, m *M) error // nil: nothing of it can change
	destroy func(ctx context.Context, c api, m *M) error // nil: it is only forgotten
	// obstacle looks for what stands in the way of create; nil: nothing can.
	obstacle func(ctx context.Context, c api, m *M) (*obstacle, error)
	// host names the attribute with the host that it is of; "": it is of none.
	host string
	// imported is what read needs, from the id that somebody gave.
	imported func(id string) (M, error)
	// blames names the attribute that a refusal is about.
	blames map[joulev1.ErrorReason]string

	api api
}

func (k *kind[M]) Metadata(_ context.Context, req resource.MetadataRequest, resp *resource.MetadataResponse) {
	resp.TypeName = req.ProviderTypeName + "_" + k.name
}

func (k *kind[M]) Schema(_ context.Context, _ resource.SchemaRequest, resp *resource.SchemaResponse) {
	resp.Schema = k.schema
}

func (k *kind[M]) Configure(_ context.Context, req resource.ConfigureRequest, _ *resource.ConfigureResponse) {
	k.api, _ = req.ProviderData.(api) // nil while Terraform only validates
}

func (k *kind[M]) ModifyPlan(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	if req.Plan.Raw.IsNull() && k.stays != "" {
		resp.Diagnostics.AddWarning("Destroying joule_"+k.name+" leaves something", k.stays)
	}
	var m M
	if req.Plan.Raw.IsNull() || k.api == nil || k.obstacle == nil || req.Plan.Get(ctx, &m).HasError() {
		return
	}
	// What can't be asked now is asked again by Create.
	ctx, cancel := context.WithTimeout(ctx, planPatience)
	defer cancel()
	if req.State.Raw.IsNull() {
		if o, err := k.obstacle(ctx, k.api, &m); err == nil && o != nil {
			o.report(&resp.Diagnostics)
		}
		return
	}
	// A host that was retired elsewhere stays in the state: it can't be made again.
	var name string
	if k.host == "" || req.State.GetAttribute(ctx, path.Root(k.host), &name).HasError() {
		return
	}
	if h, _ := hostNamed(ctx, k.api, name); h.GetRetired() {
		if o := retired(k.host, name); resp.Plan.Raw.Equal(req.State.Raw) {
			resp.Diagnostics.AddAttributeWarning(path.Root(o.attribute), o.summary, o.detail)
		} else {
			o.report(&resp.Diagnostics)
		}
	}
}

func (k *kind[M]) Create(ctx context.Context, req resource.CreateRequest, resp *resource.CreateResponse) {
	var m M
	resp.Diagnostics.Append(req.Plan.Get(ctx, &m)...)
	if !resp.Diagnostics.HasError() && k.obstacle != nil {
		k.try(ctx, &resp.Diagnostics, func(ctx context.Context) error {
			o, err := k.obstacle(ctx, k.api, &m)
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

func (k *kind[M]) Read(ctx context.Context, req resource.ReadRequest, resp *resource.ReadResponse) {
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

func (k *kind[M]) Update(ctx context.Context, req resource.UpdateRequest, resp *resource.UpdateResponse) {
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

func (k *kind[M]) Delete(ctx context.Context, req resource.DeleteRequest, resp *resource.DeleteResponse) {
	var m M
	resp.Diagnostics.Append(req.State.Get(ctx, &m)...)
	if k.destroy != nil && !resp.Diagnostics.HasError() {
		k.try(ctx, &resp.Diagnostics, func(ctx context.Context) error { return k.destroy(ctx, k.api, &m) })
	}
}

func (k *kind[M]) ImportState(ctx context.Context, req resource.ImportStateRequest, resp *resource.ImportStateResponse) {
	m, err := k.imported(req.ID)
	if err != nil {
		resp.Diagnostics.AddError("This can't be imported", err.Error())
		return
	}
	resp.Diagnostics.Append(resp.State.Set(ctx, &m)...)
}

// try calls the server and reports an error where the user can mend it.
func (k *kind[M]) try(ctx context.Context, diags *diag.Diagnostics, call func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := call(ctx)
	if err == nil {
		return true
	}
	tflog.Debug(ctx, "refused", map[string]any{"resource": k.name, "error": err.Error()})
	summary, detail := explain(err)
	var refused *client.Error
	if errors.As(err, &refused) {
		attribute := k.blames[refused.Reason]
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

// explain says what went wrong, and what to do.
func explain(err error) (summary, detail string) {
	if unanswered(err) {
		return "No settlement server answers", err.Error() + "\n\nWhether it happened is not known. Apply again: nothing is made twice, and the plan names what has to be imported."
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

// once makes something, and repeats the call under the same key while its answer is lost. The
// key is random: one made of the values would give a second state the first one's answer.
func once(ctx context.Context, call func(key string) error) error {
	for key := settingKey(); ; {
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

// settingKey is that of a value that is set. Setting it twice does no harm, but a
// key that only knew the value would keep it from ever being set back.
func settingKey() string { return "terraform-" + rand.Text() }
