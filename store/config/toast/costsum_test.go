package toast

import "testing"

// TestListSumNeedsLevel7: an older node would find nothing at a pointer with a star, and charge too little.
func TestListSumNeedsLevel7(t *testing.T) {
	for at, want := range map[string]uint32{"/usage/iterations/*/n": 7, "/usage/a*": 4} {
		doc, err := Parse([]byte(`{"swagger":"2.0","info":{"title":"T"},"basePath":"/k",
			"paths":{"/a":{"get":{"x-toastcloud-apigw":{"plugins":{"USAGE_COST":{"units":1,"settleFrom":[{"at":["`+at+`"]}]}}}}}},
			"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://a"},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":9,"resetTimeSeconds":60}]}}}}`), ParseOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if got := doc.Draft().Needs; got != want {
			t.Errorf("%s needs level %d, want %d", at, got, want)
		}
	}
}
