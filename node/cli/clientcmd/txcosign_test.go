package clientcmd

import (
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

// The prompt names the account that pays. If the account field is omitted, the payload's author can set public_key to
// the cosigner's own key, and so make the cosigner pay.
func TestCosignNamesTheAccount(t *testing.T) {
	for payload, want := range map[string]string{
		`{"public_key":"AB"}`:                `YOUR OWN account "AB"`,
		`{"account":"ab","public_key":"cd"}`: `YOUR OWN account "ab"`,
		`{"account":"cd","public_key":"ab"}`: `the account "cd"`,
	} {
		review, err := newPayloadReview(payload)
		if err != nil {
			t.Fatal(err)
		}
		clitest.MustContain(t, review.confirmPrompt([]byte{0xab}), want)
	}
}
