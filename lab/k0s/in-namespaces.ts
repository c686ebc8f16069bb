/** Flags for running the real k0s on lab machines, which are Linux namespaces. */
export const SKIP_PREFLIGHT = '--ignore-pre-flight-checks'
/** Disables unneeded components. Konnectivity is unnecessary, because the lab's API servers reach kubelets directly. */
export const DISABLE_COMPONENTS = '--disable-components=konnectivity-server,metrics-server'
