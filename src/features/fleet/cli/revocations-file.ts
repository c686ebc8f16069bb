/** Extracts the revocations from a fleet.yaml that has a mistake elsewhere, or that cannot be decrypted. */
import { isNode, parseDocument } from 'yaml'
import * as z from 'zod'
import { NOWHERE } from '../../../config/config-error.ts'
import { CONFIG_BYTES_MAX, readBytes } from '../../../config/reading/config-files.ts'
import { ALIASES_MAX } from '../../../config/reading/document.ts'
import { decrypt, type Environment } from '../../../config/reading/sops.ts'
import { decodeText } from '../../../host/base/files/text-encoding.ts'
import { type FleetFile, parseFleetFile } from './fleet-file.ts'

/** Drops all other keys. `parseFleetFile` validates the remaining values. */
const neededSchema = z.object({
  revoked: z.unknown(),
  waves: z.array(z.object({ sites: z.unknown() })),
  groups: z.record(z.string(), z.unknown()).catch({}),
  sites: z.record(z.string(), z.object({ network: z.string().optional() }).catch({})).catch({}),
})

/** Returns a file with only the revoked keys and the sites, null if it revokes nothing, or `unreadable`. */
export function readRevocationsFile(file: string, env: Environment): FleetFile | 'unreadable' | null {
  const read = readBytes(file, [], NOWHERE, CONFIG_BYTES_MAX, { message: '', hint: '' })
  if (read === null) return null
  // Without the key, the values that SOPS has left in plain text are still readable.
  const decrypted = decrypt(read.bytes, { env })
  const content = decodeText('hint' in decrypted ? read.bytes : decrypted).text ?? ''
  if (!/^[^#\n]*\brevoked\b/m.test(content)) return null
  try {
    const document = parseDocument(content, { schema: 'failsafe', merge: true })
    const isDamaged = (key: string): boolean => {
      const node = document.get(key, true)
      const [start, , end] = (isNode(node) && node.range) || [0, 0, -1]
      return document.errors.some(({ pos }) => start <= pos[0] && pos[0] <= end)
    }
    if (['revoked', 'waves', 'groups'].some(isDamaged)) return 'unreadable'
    const { waves, ...others } = neededSchema.parse(document.toJS({ maxAliasCount: ALIASES_MAX }))
    if (others.revoked === '') return null
    const sites = [...new Set(waves.flatMap((wave) => wave.sites))]
    const text = JSON.stringify({ ...others, waves: [{ name: 'all', sites }] })
    if (text.includes('ENC[')) return 'unreadable'
    return parseFleetFile({ file, text, isFound: false, isPublic: false, brokenLine: null })
  } catch {
    // The error about the whole file follows.
    return 'unreadable'
  }
}
