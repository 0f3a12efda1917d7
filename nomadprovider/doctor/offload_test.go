package doctor

import "testing"

func TestPermissionsOfTheWebhook(t *testing.T) {
	comparePermissions(t, "webhook.yaml", webhookPermissions())
}
