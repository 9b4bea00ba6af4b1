package admin

import (
	"context"
	"net/http"
	"testing"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
)

func (f *fakeControl) Balance(ctx context.Context, product, consumer string) (quota.Balance, bool, error) {
	return quota.Balance{}, true, f.note(ctx, "balance %s %s", product, consumer)
}

func (f *fakeControl) TopUp(ctx context.Context, c store.TopUpCommand) (ToppedUp, error) {
	return ToppedUp{}, f.note(ctx, "top up %v", c)
}

func (f *fakeControl) Balances(ctx context.Context, product, after string, n int) ([]quota.Balance, bool, error) {
	return nil, true, f.note(ctx, "balances %s %q %d", product, after, n)
}

func (f *fakeControl) Refund(ctx context.Context, c store.RefundCommand) ([]store.Refunded, []string, error) {
	return nil, nil, f.note(ctx, "refund %v", c)
}

func (f *fakeControl) Owed(context.Context, string, string) uint64 { return 0 }

func (f *fakeControl) CheckDelete(ctx context.Context, key string) error {
	return f.note(ctx, "check delete %s", key)
}

func (f *fakeControl) HasBalances() bool { return false }

func TestInvalidTopUps(t *testing.T) {
	for _, body := range []string{
		``, `{"amount":5}`, `{"id":"a"}`, `{"id":"a\n","amount":5}`, `{"id":"a","amount":0}`, `{"id":"a","amount":1.5}`,
		`{"id":"a","amount":"5"}`, `{"id":"a","amount":1000000000000001}`, `{"id":"a","amount":-9223372036854775808}`,
	} {
		fake := newFake()
		if w := sendAs(t, Config{Control: fake}, "support", "POST /v1/apis/shop/consumers/kim/balance", body); w.Code != http.StatusUnprocessableEntity || len(fake.calls) > 0 {
			t.Errorf("%s: %d %s, asked %v", body, w.Code, w.Body, fake.calls)
		}
	}
}
