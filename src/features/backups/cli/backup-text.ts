import type { BackupDocument } from '../../../host/api/answer-schemas.ts'
import { ageText } from '../../../host/api/status-text.ts'

const UNITS = ['kB', 'MB', 'GB', 'TB'] as const

/** 940 B, 2.1 MB, 34 MB. */
export function sizeText(bytes: number): string {
  let size = bytes
  let unit = 'B'
  for (const next of UNITS) {
    if (size < 1_000) break
    size /= 1_000
    unit = next
  }
  return `${unit === 'B' || size >= 10 ? Math.round(size) : size.toFixed(1)} ${unit}`
}

/** `k3s v1.33.10+k3s1 of rack-1 in shop-12, 2 h ago`. */
export function originText({ kind, version, node, network, at }: BackupDocument, now: Date): string {
  const what = [kind, ...(version === null ? [] : [version])].join(' ')
  return `${what} of ${node} in ${network}, ${ageText(at, now)} ago`
}

export const keyCountText = ({ revision, keys }: BackupDocument): string =>
  revision === null ? '' : `, ${keys} keys at revision ${revision}`
