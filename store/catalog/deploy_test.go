package catalog

import (
	"errors"
	"testing"

	"github.com/tollgate/tollgate/store/config"
)

func TestHostlessURLsAndNames(t *testing.T) {
	put := func(key string, deploy bool, urls ...string) Command {
		return Put(config.Draft{Key: key, Document: []byte("{}"), PublicURLs: urls}, deploy)
	}
	product := put("gold", true)
	product.Draft.Offer = &config.Offer{APIs: []string{"shop"}}
	elsewhere := put("draft", true, "/x")
	elsewhere.Draft.OnlyPublicURLs = true
	s := NewState()
	for i, step := range []struct {
		command Command
		taken   *NameTakenError
	}{
		{put("shop", true, "/shop/v2"), nil},
		{put("web", true, "/shop/admin"), &NameTakenError{"/shop/admin", "web", "shop"}},
		{put("draft", false), nil},
		{put("web", true, "/", "/shopping", "/v1-old", "/v1/a", "/draft", "/gold", "https://h.example/shop"), nil},
		{put("v1", true), &NameTakenError{"/v1/a", "web", "v1"}},
		{put("v", true), nil},
		{product, nil},
		{Deploy("draft"), &NameTakenError{"/draft", "web", "draft"}},
		{put("web", true, "/"), nil},
		{Deploy("draft"), nil},
		{RollBack("web", 1), &NameTakenError{"/draft", "web", "draft"}},
		{Delete("draft"), nil},
		{RollBack("web", 1), nil},
		{elsewhere, nil},
		{put("web", true, "/draft/v2"), nil},
		{put("draft", true, "/x"), &NameTakenError{"/draft/v2", "web", "draft"}},
	} {
		_, err := s.Apply(step.command, 1)
		var taken *NameTakenError
		if step.taken == nil && err != nil || step.taken != nil && (!errors.As(err, &taken) || *taken != *step.taken) {
			t.Fatalf("step %d: got %v, want %v", i, err, step.taken)
		}
		if _, err := DecodeState(s.Append(nil)); err != nil {
			t.Fatalf("step %d: the snapshot is unreadable: %v", i, err)
		}
	}
}
