/** Extracts the revocations from a fleet.yaml that has a mistake elsewhere, or that cannot be decrypted. */
import { parse } from 'yaml'
import * as z from 'zod'
import { NO_LOCATION } from '../../../config/config-error.ts'
import { CONFIG_BYTES_MAX, readLimitedFile } from '../../../config/reading/config-files.ts'
import { YAML_ALIASES_MAX } from '../../../config/reading/document.ts'
import { decrypt, type Environment } from '../../../config/reading/sops.ts'
import { decodeInstalledFile } from '../../../host/base/files/text-encoding.ts'
import { findYamlExcess } from '../../../host/base/yaml/yaml-respelling.ts'
import { type FleetFile, parseFleetFile } from './fleet-file.ts'

/** Drops all other keys. `parseFleetFile` validates the remaining values. */
const revocationKeysSchema = z.object({
  revoked: z.unknown(),
  waves: z.array(z.object({ sites: z.unknown() })),
  groups: z.record(z.string(), z.unknown()).catch({}),
})

const BEFORE_TOP_KEY = /^(?=["']?\w[\w-]*["']?:)/m
const OTHER_TOP_KEY = /^["']?(?!(?:revoked|waves|groups)["']?:)\w[\w-]*["']?:/

/** Cuts the other top-level keys out of the text, because a syntax error can keep a parser from reading the rest. */
const withoutOtherKeys = (content: string): string =>
  content
    .split(BEFORE_TOP_KEY)
    .filter((section) => !OTHER_TOP_KEY.test(section))
    .join('')

/** Returns a file with only the revoked keys and the sites, null if it revokes nothing, or `unreadable`. */
export function readRevocationsFile(file: string, env: Environment): FleetFile | 'unreadable' | null {
  const storedFile = readLimitedFile(file, [], NO_LOCATION, CONFIG_BYTES_MAX, { message: '', hint: '' })
  if (storedFile === null) return null

  // Without the key, the values that SOPS has left in plain text are still readable.
  const decrypted = decrypt(storedFile.bytes, { env })
  const content = decodeInstalledFile('hint' in decrypted ? storedFile.bytes : decrypted).text ?? ''
  if (!/^[^#\n]*\brevoked\b/m.test(content)) return null
  if (findYamlExcess(content) !== null) return 'unreadable'

  try {
    const options = {
      schema: 'failsafe',
      merge: true,
      maxAliasCount: YAML_ALIASES_MAX,
      logLevel: 'error',
    } as const
    const { waves, ...otherKeys } = revocationKeysSchema.parse(parse(withoutOtherKeys(content), options))
    if (otherKeys.revoked === '') return null

    const sites = [...new Set(waves.flatMap((wave) => wave.sites))]
    const text = JSON.stringify({ ...otherKeys, waves: [{ name: 'all', sites }] })
    if (text.includes('ENC[')) return 'unreadable'
    return parseFleetFile({ file, text, isDiscovered: false, isWorldReadable: false, brokenLine: null })
  } catch {
    // The error about the whole file follows.
    return 'unreadable'
  }
}
