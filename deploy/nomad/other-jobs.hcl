
# An addition to policy.hcl for nodePerClient and autoscale. Read what other jobs reserve on each
# client, so that pods count only on the rest. With this rule, the token can read all jobs.
namespace "*" {
  capabilities = ["read-job"]
}
