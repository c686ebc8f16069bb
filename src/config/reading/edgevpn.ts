/** Parses the EdgeVPN tokens that Kairos uses (base64-encoded YAML). muster derives its own secret from them. */
import { parse } from 'yaml'
import * as z from 'zod'

/** The maximum token length. Generated tokens have a few hundred characters, but users edit them. */
const TOKEN_LENGTH_MAX = 8_192
/** An EdgeVPN token with fewer secret characters than this counts as guessable. Generated tokens have 215. */
const SECRET_LENGTH_MIN = 22

/** The secrets of muster's Kairos example up to 0.9.0, and of the Kairos documentation. */
const PUBLISHED_SECRETS = ['anExampleThatEveryoneKnows', 'kdtkhcml0uI3hsUAT1zTcPvh8AnY346Tlrw6IUFe1aJ']

const otpSchema = z.looseObject({ key: z.coerce.string().optional() }).nullish()
const tokenSchema = z.looseObject({
  otp: z.looseObject({ dht: otpSchema, crypto: otpSchema }).nullish(),
  room: z.coerce.string().optional(),
  rendezvous: z.coerce.string().optional(),
  mdns: z.coerce.string().optional(),
  max_message_size: z.unknown().optional(),
})

/** The fields of a token, in the order in which EdgeVPN generates them. Handwritten tokens may lack `otp`. */
const TOKEN_FIELDS = ['otp', 'room', 'rendezvous', 'mdns', 'max_message_size'] as const

export interface EdgevpnToken {
  /** The keys and other secret fields of the EdgeVPN token, from which muster derives its own secret. */
  readonly keyMaterial: readonly string[]
  /** Whether the secret is too short or comes from a published example. */
  readonly isWeak: boolean
  /** The fields that EdgeVPN always generates but this token lacks, which means that it was truncated. */
  readonly missingFields: readonly string[]
}

export function readEdgevpnToken(text: string): EdgevpnToken | null {
  if (text.length > TOKEN_LENGTH_MAX || !/^[A-Za-z0-9+/_-]+={0,2}$/.test(text)) return null
  const fields = decodeToken(text)
  if (fields === null) return null

  const { otp, room, rendezvous, mdns } = fields
  const material = [otp?.dht?.key, otp?.crypto?.key, room, rendezvous, mdns].map((part) => part ?? '')
  // The text is not a valid EdgeVPN token if it has neither `otp.dht.key` nor `rendezvous`.
  if (material[0] === '' && rendezvous === undefined) return null

  const joinedMaterial = material.join('')
  return {
    keyMaterial: material,
    isWeak:
      joinedMaterial.length < SECRET_LENGTH_MIN ||
      PUBLISHED_SECRETS.some((part) => joinedMaterial.includes(part)),
    missingFields: otp ? TOKEN_FIELDS.filter((part) => fields[part] === undefined) : [],
  }
}

function decodeToken(text: string): z.output<typeof tokenSchema> | null {
  try {
    // Parse integers as BigInt, because Kairos tokens contain an interval of 2^63 - 1 seconds.
    const data: unknown = parse(Buffer.from(text, 'base64').toString('utf8'), {
      intAsBigInt: true,
      maxAliasCount: 0,
      prettyErrors: false,
      logLevel: 'silent',
    })
    return tokenSchema.safeParse(data).data ?? null
  } catch {
    return null
  }
}

/** Converts a Kairos network ID to a muster network name, which must be a DNS label. */
export function networkLabel(id: string): string {
  const label = id
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, '-')
    .slice(0, 63)
    .replace(/^-+|-+$/g, '')
  return label === '' ? 'kairos' : label
}
