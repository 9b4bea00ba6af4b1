package quota

import "testing"

func TestExceptSurvivesSnapshot(t *testing.T) {
	s := NewState()
	s.Upgrade(VersionCaps)
	s.SetLimits("p", []Limit{{Max: 1, ResetSeconds: 60, AfterAuth: true, Except: []string{"a*c", "free", "status"}}}, "")
	restored, err := DecodeState(s.Append(nil), VersionCaps)
	if err != nil {
		t.Fatal(err)
	}
	limit := restored.Rules("p")[0].Limit
	for api, want := range map[string]bool{"abc": true, "ac": true, "free": true, "status": true, "abcd": false, "freer": false, "": false} {
		if got := limit.Excepts(api); got != want {
			t.Errorf("Excepts(%q) = %v", api, got)
		}
	}
}
