/**
 * Reads and changes the LUKS2 header. Each of muster's key slots has a random passphrase, and a token to recover it.
 *
 * Each cryptsetup change is atomic. A key slot is added before its token and removed after its token, so a power cut
 * leaves at worst an unused key slot whose passphrase is lost.
 */
import { randomBytes } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import * as z from 'zod'
import { EncryptionError } from '../../host/os/encrypted-layout/errors.ts'
import { recoveryKeyFingerprint } from '../../host/os/encrypted-layout/recovery-key.ts'
import type { Binding } from './core/unlock-servers.ts'
import { runTool } from './tools.ts'

export const RECOVERY_SLOT = 0
/** The LUKS2 key slots that muster manages. Slots 1 to 7 are reserved for the user's own passphrases. */
const MANAGED_SLOTS = Array.from({ length: 24 }, (_, index) => 8 + index)
/** Passphrases have 256 random bits and cannot be guessed, so a slow key derivation would only delay the boot. */
const FAST_KDF_ARGS = ['--pbkdf', 'pbkdf2', '--pbkdf-force-iterations', '1000']
/**
 * The luksFormat options. The metadata area is enlarged, because each Clevis binding takes 2 KiB of it. The sector size
 * is 512 bytes, because larger sectors require a partition size that is a multiple of them.
 */
const FORMAT_ARGS = [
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
    /** The unlock server: the cluster member or Tang server that can unlock this key slot. */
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
  /** The key slot's passphrase, encrypted by Clevis. */
  readonly jwe: string
}

export const newPassphrase = (): string => randomBytes(32).toString('hex')

export class Luks {
  readonly #device: string

  constructor(device: string) {
    this.#device = device
  }

  /**
   * Formats the device with LUKS2, destroying its data. Writes a passphrase to `keyFile`, for adding key slots later.
   */
  async format(publicKey: string, keyFile: string): Promise<void> {
    await writeFile(keyFile, newPassphrase(), { mode: 0o600 })
    const jwe = await runTool('jose', ['jwe', 'enc', '-I', keyFile, '-k', '-', '-c'], { input: publicKey })
    await this.#run(['luksFormat', ...FORMAT_ARGS, ...FAST_KDF_ARGS, '--key-file', keyFile])
    await this.#addToken(RECOVERY_SLOT, {
      type: 'muster-recovery',
      name: recoveryKeyFingerprint(publicKey),
      jwe,
    })
    await this.addClearKey(keyFile)
  }

  async read() {
    const managedTokens = Object.values((await this.#metadata()).tokens).flatMap((token) => {
      const { data } = tokenSchema.safeParse(token)
      return data === undefined ? [] : token.keyslots.map((slot) => ({ ...data, slot }))
    })
    return {
      recovery: managedTokens.find((token) => token.type === 'muster-recovery'),
      clearKey: managedTokens.find((token) => token.type === 'muster-clear'),
      bindings: managedTokens.filter((token) => token.type === 'muster-binding'),
    }
  }

  /** Unlocks the device as /dev/mapper/NAME. If `name` is null, only tests the passphrase. */
  async open(slot: number, passphrase: string, name: string | null): Promise<void> {
    const modeFlag = name === null ? '--test-passphrase' : '--allow-discards'
    await this.#run(['open', modeFlag, '--key-slot', String(slot), '--key-file', '-'], name ?? [], passphrase)
  }

  /** Adds a LUKS2 key slot and its metadata (a LUKS2 token), and returns the key slot's number. */
  async add(token: Token, passphrase: string, keyFile: string): Promise<number> {
    const { keyslots } = await this.#metadata()
    const slot = MANAGED_SLOTS.find((candidate) => !(candidate in keyslots))
    if (slot === undefined) throw new EncryptionError('all LUKS key slots of the disk are in use')

    await this.#run(
      ['luksAddKey', ...FAST_KDF_ARGS, '--key-slot', String(slot), '--key-file', keyFile],
      '-',
      passphrase,
    )
    await this.#addToken(slot, token)
    return slot
  }

  async addClearKey(keyFile: string): Promise<void> {
    // First remove orphaned LUKS key slots from earlier failed calls. Otherwise they could use up all key slots.
    await this.removeSlots([])
    const passphrase = newPassphrase()
    await this.add({ type: 'muster-clear', passphrase }, passphrase, keyFile)
  }

  /**
   * Removes the given LUKS2 key slots. It also removes muster's orphaned key slots, which have no LUKS2 token because
   * their creation or removal was interrupted.
   */
  async removeSlots(slots: readonly number[]): Promise<void> {
    const { keyslots, tokens } = await this.#metadata()
    const slotsInUse: number[] = []
    for (const [id, token] of Object.entries(tokens)) {
      if (token.keyslots.some((slot) => slots.includes(slot))) {
        await this.#run(['token', 'remove', '--token-id', id])
      } else {
        slotsInUse.push(...token.keyslots)
      }
    }

    for (const slot of MANAGED_SLOTS) {
      if (slot in keyslots && !slotsInUse.includes(slot)) await this.#run(['luksKillSlot'], String(slot))
    }
  }

  #addToken(slot: number, token: Token): Promise<string> {
    return this.#run(['token', 'import'], [], JSON.stringify({ ...token, keyslots: [String(slot)] }))
  }

  async #metadata(): Promise<z.infer<typeof metadataSchema>> {
    return metadataSchema.parse(JSON.parse(await this.#run(['luksDump', '--dump-json-metadata'])))
  }

  /** Runs cryptsetup with the device between the leading arguments and the trailing one, which `[]` omits. */
  #run(leadingArgs: readonly string[], trailingArg: string | [] = [], input?: string): Promise<string> {
    return runTool('cryptsetup', ['--batch-mode', ...leadingArgs, this.#device, trailingArg].flat(), {
      input,
    })
  }
}
