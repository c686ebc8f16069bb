/** Flags for the real k0s on machines that are namespaces. */
export const SKIP_PREFLIGHT = '--ignore-pre-flight-checks'
/** The lab's API servers reach kubelets directly. */
export const WITHOUT_PARTS = '--disable-components=konnectivity-server,metrics-server'
