//! The metric that exports the errors among what needs attention.

roadstead_base::metrics_table!(AttentionMetrics {
    errors: Gauge(
        "roadstead_attention_errors",
        "Number of errors of each `kind` in the list of what needs attention, as an admin would see it at this \
         gateway. The runbook has an entry for each kind",
    ),
});
