package settings

import (
	"testing"
	"time"
)

func TestExpiredCertificate(t *testing.T) {
	v := Validity{NotAfter: time.Unix(1_700_000_000, 0)}
	if err := v.Check(v.NotAfter); err != nil {
		t.Error(err)
	}
	if v.Check(v.NotAfter.Add(time.Second)) == nil {
		t.Error("an expired certificate was accepted")
	}
}
