package dashboard

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"connectrpc.com/connect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// ordersPage lists the orders and fines that wait for a decision, and the last week's orders.
func ordersPage(v *visit) page {
	week, earlier := newest(v, func(after uint32) ([]*joulev1.Order, bool) {
		r := call(v, v.api.ListOrders, &joulev1.ListOrdersRequest{By: v.Field("by"), SinceUnixMs: v.Now.AddDate(0, 0, -7).UnixMilli(), AfterId: after})
		return r.Orders, r.More
	})
	return page{template: "orders", Title: "Approvals", Section: "Approvals", Live: true, data: data{
		"Week": week, "Earlier": earlier,
		"Waiting": call(v, v.api.ListOrders, &joulev1.ListOrdersRequest{WaitingOnly: true}).Orders,
		"Fines":   call(v, v.api.ListFines, &joulev1.ListFinesRequest{OpenOnly: true}).Fines,
		"Policy":  call(v, v.api.GetPolicy, &joulev1.GetPolicyRequest{}).Approvals,
	}}
}

// orderPage isn't live: the server copies its ledger to work out a waiting order's effect.
func orderPage(v *visit) page {
	r := call(v, v.api.GetOrder, &joulev1.GetOrderRequest{OrderId: number[uint32](v, "number")})
	return page{template: "order", Title: fmt.Sprintf("Admin command %d", r.Order.GetId()), Section: "Approvals", data: data{
		"Order": r.Order, "Effect": r.Effect,
		"Hash":   fmt.Sprintf("%x", sha256.Sum256(r.Order.GetCommand())),
		"Agreed": r.Order.GetBy() == v.Person.Name || slices.Contains(r.Order.GetApprovedBy(), v.Person.Name),
		"Signed": call(v, v.api.GetPolicy, &joulev1.GetPolicyRequest{}).Approvals.GetSigned(),
	}}
}

func decideOrder(v *visit) {
	id := number[uint32](v, "number")
	if v.choice("approve", "refuse") == "refuse" {
		call(v, v.api.RefuseOrder, &joulev1.RefuseOrderRequest{Key: v.Field("key"), OrderId: id, Why: v.Field("why")})
		return
	}
	hash, _ := hex.DecodeString(v.Field("hash")) // the API refuses any but the order's
	call(v, v.api.ApproveOrder, &joulev1.ApproveOrderRequest{Key: v.Field("key"), OrderId: id, CommandSha256: hash})
}

func withdrawalPage(v *visit) page {
	id := number[uint32](v, "number")
	w := only(v, call(v, v.api.ListWithdrawals, &joulev1.ListWithdrawalsRequest{AfterId: max(id, 1) - 1, PageSize: 1}).Withdrawals)
	if w.Id != id {
		v.fail(connect.CodeNotFound, "withdrawal %d not found", id)
	}
	return page{template: "withdrawal", Title: fmt.Sprintf("Payout %d", id), Section: "Money", Live: true, data: data{"Withdrawal": w}}
}

func decideWithdrawal(v *visit) {
	id := number[uint32](v, "number")
	if v.Field("do") == "claim" {
		call(v, v.api.ClaimWithdrawal, &joulev1.ClaimWithdrawalRequest{Key: v.Field("key"), WithdrawalId: id})
	} else if v.choice("confirm", "fail") == "confirm" {
		call(v, v.api.ConfirmWithdrawal, &joulev1.ConfirmWithdrawalRequest{Key: v.Field("key"), WithdrawalId: id, Ref: v.Field("ref")})
	} else {
		call(v, v.api.FailWithdrawal, &joulev1.FailWithdrawalRequest{Key: v.Field("key"), WithdrawalId: id, Why: v.Field("why")})
	}
}
