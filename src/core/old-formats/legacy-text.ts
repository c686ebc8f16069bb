/**
 * Parses the reasons in history entries that were stored below format level 17, which have no typed fields for this
 * information. The strings are copies, so that current messages can be reworded.
 */

/** Returns the app that a `manifest` command has applied, from the reason in the cluster history. */
export const appInOldReason = (reason: string | null | undefined): string | undefined =>
  /^set ([^;]+)/.exec(reason ?? '')?.[1]

/** Whether the reason of a `config` command in the cluster history lists the manifests as changed. */
export const changesAppsInOldReason = (reason: string | null | undefined): boolean =>
  reason?.includes('distribution.manifests') === true
