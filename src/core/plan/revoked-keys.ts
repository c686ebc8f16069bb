/** Defines the operator keys and read-only keys that a cluster has revoked (rule 29 of docs/protocol.md). */
import * as z from 'zod'
import type { NodeId } from '../base/ids.ts'
import { nodeIdSchema } from '../base/record.ts'
import { type ClusterSettings, formatAuthorizedKeys, parseAuthorizedKeys } from '../base/settings.ts'

export const REVOKED_KEYS_MAX = 256
export const revokedKeysSchema = z.array(nodeIdSchema).max(REVOKED_KEYS_MAX).readonly()

/** Returns those of the given keys that the settings authorize, with any access. */
export const authorizedAmong = (
  { operators, readers = [] }: ClusterSettings,
  keys: readonly NodeId[],
): NodeId[] => [...operators, ...readers].filter((key) => keys.includes(key))

export function withoutKeys(settings: ClusterSettings, revokedKeys: readonly NodeId[]): ClusterSettings {
  const { operators, readers = [], ...otherSettings } = settings
  const isValid = (key: NodeId): boolean => !revokedKeys.includes(key)
  const validKeys = { operators: operators.filter(isValid), readers: readers.filter(isValid) }
  return { ...otherSettings, ...parseAuthorizedKeys(formatAuthorizedKeys(validKeys)) }
}
