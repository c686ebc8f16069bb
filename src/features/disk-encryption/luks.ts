/**
 * The LUKS2 header. Each of muster's key slots has a random passphrase, and a token that says how to get it back.
 *
 * cryptsetup makes each change whole or not at all. A slot is added before its token and killed after it, so a power cut
 * leaves at most a slot whose passphrase nobody has.
 */
import { randomBytes } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import * as z from 'zod'
import { EncryptionError } from '../../host/os/encrypted-layout/errors.ts'
import { recoveryName } from '../../host/os/encrypted-layout/recovery-key.ts'
import type { Binding } from './core/unlock-servers.ts'
import { runTool } from './tools.ts'

export const RECOVERY_SLOT = 0
/** Those below are left to people's own passphrases. */
const OWN_SLOTS = Array.from({ length: 24 }, (_, index) => 8 + index)
/** Nobody guesses 256 random bits, so a slow derivation would only delay the boot. */
const QUICK = ['--pbkdf', 'pbkdf2', '--pbkdf-force-iterations', '1000']
/** A binding takes 2 KiB. Larger sectors would need a partition that grows to a multiple of them. */
const FORMAT = [
  '--type',
  'luks2',
  '--label',
  'MUSTER_DATA',
  '--luks2-metadata-size',
  '128k',
  '--sector-size',
  '512',
]

const tokenSchema = z.discriminatedUnion('type', [
  z.object({ type: z.literal('muster-recovery'), name: z.string(), jwe: z.string() }),
  z.object({ type: z.literal('muster-clear'), passphrase: z.string() }),
  z.object({
    type: z.literal('muster-binding'),
    keeper: z.object({ id: z.string(), name: z.string(), thumbprint: z.string().optional() }),
    owner: z.string(),
    key: z.string(),
    jwe: z.string(),
  }),
])
type Token = z.infer<typeof tokenSchema>

const metadataSchema = z.object({
  keyslots: z.record(z.string(), z.unknown()),
  tokens: z.record(z.string(), z.looseObject({ keyslots: z.array(z.coerce.number()) })),
})

export interface StoredBinding extends Binding {
  /** The passphrase, as clevis has encrypted it. */
  readonly jwe: string
}

export const newPassphrase = (): string => randomBytes(32).toString('hex')

export class Luks {
  readonly #device: string

  constructor(device: string) {
    this.#device = device
  }

  /** Loses all that the device had. @param keyFile gets the passphrase that `add` needs */
  async format(publicHalf: string, keyFile: string): Promise<void> {
    await writeFile(keyFile, newPassphrase(), { mode: 0o600 })
    const jwe = await runTool('jose', ['jwe', 'enc', '-I', keyFile, '-k', '-', '-c'], { input: publicHalf })
    await this.#run(['luksFormat', ...FORMAT, ...QUICK, '--key-file', keyFile])
    await this.#addToken(RECOVERY_SLOT, { type: 'muster-recovery', name: recoveryName(publicHalf), jwe })
    await this.addClearKey(keyFile)
  }

  async read() {
    const own = Object.values((await this.#metadata()).tokens).flatMap((token) => {
      const { data } = tokenSchema.safeParse(token)
      return data === undefined ? [] : token.keyslots.map((slot) => ({ ...data, slot }))
    })
    return {
      recovery: own.find((token) => token.type === 'muster-recovery'),
      clearKey: own.find((token) => token.type === 'muster-clear'),
      bindings: own.filter((token) => token.type === 'muster-binding'),
    }
  }

  /** @param name in /dev/mapper; null only tries the passphrase */
  async open(slot: number, passphrase: string, name: string | null): Promise<void> {
    const how = name === null ? '--test-passphrase' : '--allow-discards'
    await this.#run(['open', how, '--key-slot', String(slot), '--key-file', '-'], name ?? [], passphrase)
  }

  /** @returns its slot */
  async add(token: Token, passphrase: string, keyFile: string): Promise<number> {
    const { keyslots } = await this.#metadata()
    const slot = OWN_SLOTS.find((each) => !(each in keyslots))
    if (slot === undefined) throw new EncryptionError('all key slots of the disk are taken')
    await this.#run(
      ['luksAddKey', ...QUICK, '--key-slot', String(slot), '--key-file', keyFile],
      '-',
      passphrase,
    )
    await this.#addToken(slot, token)
    return slot
  }

  async addClearKey(keyFile: string): Promise<void> {
    const passphrase = newPassphrase()
    await this.add({ type: 'muster-clear', passphrase }, passphrase, keyFile)
  }

  /** Also kills the slots that a power cut has left without a token. */
  async drop(slots: readonly number[]): Promise<void> {
    const { keyslots, tokens } = await this.#metadata()
    const staying: number[] = []
    for (const [id, token] of Object.entries(tokens)) {
      if (token.keyslots.some((slot) => slots.includes(slot)))
        await this.#run(['token', 'remove', '--token-id', id])
      else staying.push(...token.keyslots)
    }
    for (const slot of OWN_SLOTS)
      if (slot in keyslots && !staying.includes(slot)) await this.#run(['luksKillSlot'], String(slot))
  }

  #addToken(slot: number, token: Token): Promise<string> {
    return this.#run(['token', 'import'], [], JSON.stringify({ ...token, keyslots: [String(slot)] }))
  }

  async #metadata(): Promise<z.infer<typeof metadataSchema>> {
    return metadataSchema.parse(JSON.parse(await this.#run(['luksDump', '--dump-json-metadata'])))
  }

  #run(before: readonly string[], after: string | [] = [], input?: string): Promise<string> {
    return runTool('cryptsetup', ['--batch-mode', ...before, this.#device, after].flat(), { input })
  }
}
