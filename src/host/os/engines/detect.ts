/** Detects this machine's OS update mechanism. Specific systems are tested first, because some share their tools. */
import { join } from 'node:path'
import * as z from 'zod'
import { jsonOrNull } from '../../base/files/json.ts'
import type { Shell } from '../shell.ts'
import { type SlotEngine, SlotError } from '../slot-engine.ts'
import type { SlotKind, SlotsSettings } from '../slot-settings.ts'
import { BootcTool, OSTREE_BOOTED } from './bootc.ts'
import { ExecTool } from './exec.ts'
import { FlatcarTool } from './flatcar.ts'
import { K3osTool } from './k3os.ts'
import { bootedSlot } from './kairos/booted-slot.ts'
import { KairosEngine } from './kairos/engine.ts'
import { GRUB_CONFIG } from './kairos/grub-config.ts'
import { installedSlots } from './kairos/installed.ts'
import { kairosStages } from './kairos/stages.ts'
import { isUki, KairosAgentTool } from './kairos-agent.ts'
import { OstreeTool } from './ostree.ts'
import { RaucTool } from './rauc.ts'
import { RosTool } from './ros.ts'
import { RpmOstreeTool } from './rpm-ostree.ts'
import { SnapTool } from './snap.ts'
import { SnapperTool } from './snapper.ts'
import { TalosTool } from './talos.ts'
import type { SlotTool } from './tool.ts'
import { readLastArmedSlot, ToolEngine } from './tool-engine.ts'

export interface EngineContext {
  readonly shell: Shell
  readonly stateDirectory: string
  readonly root: string
}

const SLOT_RECORD_FILE = 'slots.json'

export async function detectSlotKind(machine: EngineContext, settings: SlotsSettings): Promise<SlotKind> {
  const { shell } = machine
  if (settings.slots !== 'auto') return settings.slots
  if (settings.exec !== null) return 'exec'

  const commandLine = (await shell.read('/proc/cmdline')) ?? ''
  if ((await shell.read('/etc/kairos-release')) !== null) {
    return isUki(commandLine) ? 'kairos-agent' : 'kairos'
  }
  // A non-Kairos system that boots with muster's GRUB configuration uses the Kairos slot layout too.
  if (bootedSlot(commandLine) !== null) return 'kairos'

  if ((await shell.has('rauc')) && (await shell.read('/etc/rauc/system.conf')) !== null) return 'rauc'
  if (
    (await shell.has('bootc')) &&
    (await isImageBased(shell)) &&
    !(await wasUpgradedWithRpmOstree(machine))
  ) {
    return 'bootc'
  }

  const hasOstree = (await shell.read(OSTREE_BOOTED)) !== null
  if (hasOstree && (await shell.has('rpm-ostree'))) return 'rpm-ostree'
  if (hasOstree && (await shell.has('atomic'))) return 'atomic'
  if (hasOstree && (await shell.has('ostree'))) return 'ostree'

  if (await shell.has('flatcar-update')) return 'flatcar'
  if (await shell.has('transactional-update')) return 'transactional-update'
  if ((await shell.has('k3os')) && /k3os/i.test((await shell.read('/etc/os-release')) ?? '')) return 'k3os'
  if (await shell.has('ros')) return 'ros'
  if (/\bsnapd_recovery_mode=|\bsnap_core=/.test(commandLine)) return 'snap'
  if (settings.talosNode !== null) return 'talos'
  return 'none'
}

/** Matches the status of an image-based host. On a commit-based host, `booted.image` is null (bootc: status.rs). */
const imageBasedStatusSchema = z.object({
  status: z.object({ booted: z.object({ image: z.object({}), incompatible: z.literal(false).optional() }) }),
})

/** Returns whether bootc can manage this host, which must run a container image without layered packages. */
async function isImageBased(shell: Shell): Promise<boolean> {
  const { exitCode, stdout } = await shell.run('bootc', ['status', '--json'])
  return exitCode === 0 && imageBasedStatusSchema.safeParse(jsonOrNull(stdout)).success
}

/**
 * Whether muster did the last OS upgrade with rpm-ostree. If so, muster must not switch to bootc, because the upgrade
 * is recorded by its OSTree commit and bootc identifies deployments by image.
 */
async function wasUpgradedWithRpmOstree({ shell, stateDirectory }: EngineContext): Promise<boolean> {
  const lastArmedSlot = await readLastArmedSlot(join(stateDirectory, SLOT_RECORD_FILE))
  if (lastArmedSlot === null || !(await shell.has('rpm-ostree'))) return false
  const { slots } = await (await RpmOstreeTool.start(shell)).observe()
  return slots.some(({ slot }) => slot === lastArmedSlot)
}

export async function createSlotEngine(
  kind: Exclude<SlotKind, 'none'>,
  machine: EngineContext,
  settings: SlotsSettings,
): Promise<SlotEngine> {
  const { shell, stateDirectory, root } = machine
  if (kind === 'kairos') {
    const stages = await kairosStages(shell, join(root, 'run/cos/new-root'))
    return new KairosEngine({ ...(await installedSlots(root)), stages, grubConfig: GRUB_CONFIG })
  }

  const tool = await startTool(kind, machine, settings)

  const readBootId = async (): Promise<string> =>
    ((await shell.read('/proc/sys/kernel/random/boot_id')) ?? '').trim()

  return new ToolEngine({ tool, path: join(stateDirectory, SLOT_RECORD_FILE), bootId: readBootId })
}

async function startTool(
  kind: Exclude<SlotKind, 'kairos' | 'none'>,
  { shell, stateDirectory }: EngineContext,
  settings: SlotsSettings,
): Promise<SlotTool> {
  const missingSettingError = (key: string): SlotError =>
    new SlotError(
      'MUSTER_E_SLOT_UNSUPPORTED',
      `os.slots is ${kind}, but os.${key} is not set`,
      `add os.${key} to this machine’s configuration, and restart muster`,
    )

  switch (kind) {
    case 'exec':
      if (settings.exec === null) throw missingSettingError('exec')
      return await ExecTool.start(settings.exec, shell)
    case 'talos':
      if (settings.talosNode === null) throw missingSettingError('talos_node')
      return await TalosTool.start(shell, settings.talosNode)
    case 'kairos-agent':
      return await KairosAgentTool.start(shell)
    case 'rauc':
      return await RaucTool.start(shell)
    case 'bootc':
      return await BootcTool.start(shell)
    case 'rpm-ostree':
      return await RpmOstreeTool.start(shell)
    case 'atomic':
      return await RpmOstreeTool.start(shell, ['atomic', 'host'])
    case 'ostree':
      return new OstreeTool(shell)
    case 'flatcar':
      return new FlatcarTool(shell, stateDirectory)
    case 'transactional-update':
      return await SnapperTool.start(shell)
    case 'snap':
      return new SnapTool(shell)
    case 'k3os':
      return new K3osTool(shell, stateDirectory)
    case 'ros':
      return new RosTool(shell)
  }
}
