package toast

import "testing"

// TestNeeds: a value that older members refuse needs the rules that it came with,
// and the others need none.
func TestNeeds(t *testing.T) {
	for plugins, want := range map[string]uint32{
		`"HTTP_PROXY":{"targets":[{"url":"http://a","weight":0},{"url":"http://b"}]}`:                                                                         4,
		`"HTTP_PROXY":{"targets":[{"url":"http://a","weight":1},{"url":"http://b"}]}`:                                                                         0,
		`"HTTP_PROXY":{"url":"http://a"},"FORWARD_AUTH":{"isUse":false}`:                                                                                      4,
		`"HTTP_PROXY":{"url":"http://a"},"ERRORS":{}`:                                                                                                         4,
		`"HTTP_PROXY":{"url":"http://a"},"VALIDATE":{}`:                                                                                                       4,
		`"HTTP_PROXY":{"url":"http://a"},"CONCURRENCY":{"limits":[{"max":1}]}`:                                                                                6,
		`"HTTP_PROXY":{"url":"http://a"},"USAGE_QUOTA":{"usageQuotaBeans":[{"meter":true,"resetTimeSeconds":3600}]}`:                                          6,
		`"HTTP_PROXY":{"url":"http://a"},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"period":{"unit":"day","timeZone":"UTC"},"regions":{"eu":1}}]}`: 6,
	} {
		doc, err := Parse([]byte(`{"swagger":"2.0","info":{"title":"T"},"basePath":"/k","paths":{"/a":{"get":{}}},
			"x-toastcloud-apigw":{"plugins":{`+plugins+`}}}`), ParseOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if doc.Needs != want {
			t.Errorf("%s needs rules %d, want %d", plugins, doc.Needs, want)
		}
	}
	doc, err := Parse([]byte(`{"swagger":"2.0","info":{"title":"T"},"basePath":"/k","paths":{"/a":{"get":{"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://a"}}}}`), ParseOptions{})
	if err != nil || doc.Needs != 4 {
		t.Errorf("an endpoint with HTTP_PROXY needs rules %d, want 4; %v", doc.Needs, err)
	}
}

// TestNeedsOfCost: members of an older release could not read the new fields.
func TestNeedsOfCost(t *testing.T) {
	t.Parallel()
	for cost, want := range map[string]uint32{
		`"units":1`: 0, `"units":1,"settleHeader":"X-Units"`: 0, `"units":1,"maxUnits":2`: 4,
		`"units":1,"settleFrom":[{"at":["/a"]}]`: 4, `"units":1,"maxUnits":2,"unitsPerByte":1`: 4,
	} {
		doc, err := Parse([]byte(`{"swagger":"2.0","info":{"title":"T"},"basePath":"/k","paths":{"/a":{"get":{"x-toastcloud-apigw":{"plugins":
			{"USAGE_COST":{`+cost+`}}}}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://a"}}}}`), ParseOptions{})
		if err != nil || doc.Needs != want {
			t.Errorf("%s: %v; want the rules %d", cost, err, want)
		}
	}
}
