/**
 * Upgrades the OS with RAUC, which installs a bundle into the inactive slot (rauc: docs/using.rst, docs/reference.rst,
 * src/main.c). RAUC's `activate-installed` setting decides whether that slot then boots next.
 */
import * as z from 'zod'
import { runOrThrow, type Shell, STAGE_TIMEOUT_MS } from '../shell.ts'
import { type EngineTraits, NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import type { ArmedSlot, FallbackCause, ObservedToolState, SlotTool } from './tool.ts'
import { parseToolOutput } from './tool-output.ts'

const slotSchema = z.object({
  device: z.string().nullish(),
  bootname: z.string().nullish(),
  state: z.string(),
  boot_status: z.string().nullish(),
  slot_status: z
    .object({
      bundle: z.object({ version: z.string().nullish() }).nullish(),
      checksum: z.object({ sha256: z.string().nullish() }).nullish(),
      installed: z.object({ timestamp: z.string().nullish() }).nullish(),
    })
    .nullish(),
})
const statusSchema = z.object({
  boot_primary: z.string().nullish(),
  slots: z.array(z.record(z.string(), slotSchema)),
})

interface RaucSlot {
  readonly name: string
  readonly details: z.infer<typeof slotSchema>
}

export class RaucTool implements SlotTool {
  readonly name = 'rauc'
  readonly traits: EngineTraits
  readonly #shell: Shell
  readonly #options: readonly string[]

  private constructor(shell: Shell, traits: EngineTraits, options: readonly string[]) {
    this.#shell = shell
    this.traits = traits
    this.#options = options
  }

  static async start(
    shell: Shell,
    options: readonly string[] = [],
    configPath = '/etc/rauc/system.conf',
  ): Promise<RaucTool> {
    const stageArms = !/^\s*activate-installed\s*=\s*false\s*$/m.test((await shell.read(configPath)) ?? '')
    return new RaucTool(shell, { ...NO_TRAITS, stageArms }, options)
  }

  async observe(): Promise<ObservedToolState> {
    const { primary, slots } = await this.#status()
    const booted = slots.find(({ details }) => details.state === 'booted')
    return {
      booted: booted?.name ?? null,
      next: { slot: primary, once: false },
      slots: slots.map(({ name, details }) => ({
        slot: name,
        digest: details.slot_status?.checksum?.sha256 ?? null,
        version: details.slot_status?.bundle?.version ?? null,
        state:
          details.boot_status === 'good' || details.boot_status === 'bad' ? details.boot_status : 'unknown',
      })),
    }
  }

  async stage({ path, ref }: StageTarget): Promise<string> {
    const bundle = path ?? ref
    if (bundle === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'rauc requires an update bundle',
        'specify the path or URL of the bundle',
      )
    }

    await runOrThrow(this.#shell, 'rauc', ['install', ...this.#options, bundle], {
      timeoutMs: STAGE_TIMEOUT_MS,
    })
    const { slots } = await this.#status()
    // The bundle is in the inactive slot that was installed most recently.
    const writtenSlot = slots
      .filter(({ details }) => details.state !== 'booted')
      .sort((a, b) => installTimeOf(b).localeCompare(installTimeOf(a)))
      .at(0)
    return writtenSlot?.name ?? 'no slot'
  }

  async rootOf(slot: string): Promise<string | null> {
    return (await this.#status()).slots.find(({ name }) => name === slot)?.details.device ?? null
  }

  async arm({ slot }: ArmedSlot): Promise<void> {
    await runOrThrow(this.#shell, 'rauc', ['status', ...this.#options, 'mark-active', slot])
  }

  async confirm(): Promise<void> {
    await runOrThrow(this.#shell, 'rauc', ['status', ...this.#options, 'mark-good'])
  }

  async fallbackCause({ slot }: ArmedSlot): Promise<FallbackCause | null> {
    const { primary, slots } = await this.#status()
    if (slots.find(({ name }) => name === slot)?.details.boot_status === 'bad') {
      return { reason: 'died', evidence: `rauc marked ${slot} as bad: it did not finish booting` }
    }

    return primary === slot
      ? { reason: 'died', evidence: `the boot loader did not boot ${slot}, which is rauc’s primary slot` }
      : null
  }

  async rollback({ from }: ArmedSlot): Promise<void> {
    await runOrThrow(this.#shell, 'rauc', ['status', ...this.#options, 'mark-active', from ?? 'other'])
  }

  /** Returns RAUC's primary slot and all bootable slots. Child slots, which are not bootable, are omitted. */
  async #status(): Promise<{ primary: string | null; slots: RaucSlot[] }> {
    const options = [...this.#options, '--detailed', '--output-format=json']
    const { boot_primary, slots } = parseToolOutput(
      'rauc',
      await runOrThrow(this.#shell, 'rauc', ['status', ...options]),
      statusSchema,
    )

    const allSlots = slots.flatMap((slotsByName) =>
      Object.entries(slotsByName).map(([name, details]) => ({ name, details })),
    )
    return {
      primary: boot_primary ?? null,
      slots: allSlots.filter(({ details }) => (details.bootname ?? '') !== ''),
    }
  }
}

const installTimeOf = ({ details }: RaucSlot): string => details.slot_status?.installed?.timestamp ?? ''
