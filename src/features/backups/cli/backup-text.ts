/** Formats backup metadata for the CLI. */

import { agoText } from '../../../host/api/status-text.ts'
import type { BackupDocument } from '../api.ts'

/** Describes where a backup comes from, such as `k3s v1.33.10+k3s1 of rack-1 in shop-12, 2 h ago`. */
export function originText({ kind, version, node, network, at }: BackupDocument, now: Date): string {
  const distribution = [kind, ...(version === null ? [] : [version])].join(' ')
  return `${distribution} of ${node} in ${network}, ${agoText(now.getTime() - Date.parse(at))}`
}

export const keyCountText = ({ revision, keys }: BackupDocument): string =>
  revision === null ? '' : `, ${keys} keys at revision ${revision}`
