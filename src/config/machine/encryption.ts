/** Defines the key `disk_encryption`: true to unlock disks through other machines, or a list of Tang servers. */
import * as z from 'zod'
import { flag, listSchema, textMatching, textOr, validatedText } from './values.ts'

const TANG_SERVERS_MAX = 8

/**
 * The URL of a Tang server, which unlocks the disk at boot. HTTPS is rejected, because the user's CA certificates
 * (`ca_certs`) are not available until the disk is unlocked.
 */
const url = validatedText(
  (value) => /^http:\/\/[\w.:[\]-]{1,253}(\/[\w./~-]{0,200})?$/.test(value) && URL.canParse(value),
  'is not the URL of a tang server',
  'write it like http://192.168.1.1:9090; tang needs no https',
).transform((value) => value.replace(/\/+$/, ''))

const thumbprint = textMatching(
  /^[\w-]{43}$/,
  'is not the thumbprint of a key',
  '`tang-show-keys PORT` prints the thumbprint on the tang server',
)

const server = textOr(
  url.transform((value) => ({ url: value })),
  z.strictObject(
    { url, thumbprint: thumbprint.optional() },
    'must be a URL, or a map of `url` and `thumbprint`',
  ),
).transform(({ url: id, ...otherFields }) => ({ id, name: id, ...otherFields }))

const servers = listSchema(server)
  .min(1, 'names no server')
  .max(TANG_SERVERS_MAX, `names more than ${TANG_SERVERS_MAX} servers`)

export const encryptionSchema = textOr(
  flag.transform((isOn) => (isOn ? { tang: [] } : undefined)),
  z.strictObject({ tang: servers }, 'must be true, or a map with the one key `tang`'),
)
