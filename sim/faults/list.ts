/** Every kind of fault. sim/README.md says how to add one. */

import type { World } from '../engine/world.ts'
import { agentOff } from './agent-off.ts'
import { apiStall } from './api-stall.ts'
import { bootstrapPowerCut } from './bootstrap-power-cut.ts'
import { breakLink } from './break.ts'
import { clockJump } from './clock-jump.ts'
import { clone } from './clone.ts'
import { command } from './command.ts'
import { commandSeries } from './command-series.ts'
import {
  datastoreFails,
  datastoreHang,
  datastoreMute,
  meshDown,
  meshFails,
  meshHangs,
  meshMute,
} from './components.ts'
import { configure } from './configure.ts'
import { crash } from './crash.ts'
import { cut } from './cut.ts'
import { datastoreLoss } from './datastore-loss.ts'
import { deleteNodes } from './delete-nodes.ts'
import { dies } from './dies.ts'
import { diskFull } from './disk-full.ts'
import type { FaultContext, FaultType } from './fault.ts'
import { forget } from './forget.ts'
import { guardedCommand } from './guarded-command.ts'
import { install } from './install.ts'
import { k3sBroken } from './k3s-broken.ts'
import { k3sHang } from './k3s-hang.ts'
import { manifest } from './manifest.ts'
import { move } from './move.ts'
import { oldCopy } from './old-copy.ts'
import { pause } from './pause.ts'
import { powerCut } from './power-cut.ts'
import { quorumLoss } from './quorum-loss.ts'
import { raise } from './raise.ts'
import { recover } from './recover.ts'
import { rotate } from './rotate.ts'
import { runAll, steerAll } from './run-all.ts'
import { sealedSetting } from './sealed-setting.ts'
import { sever } from './sever.ts'
import { shutdown } from './shutdown.ts'
import { slow } from './slow.ts'
import { steer } from './steer.ts'
import { steerOs } from './steer-os.ts'
import { stolenKey } from './stolen-key.ts'
import { switchFailure } from './switch-failure.ts'
import type { Target } from './target.ts'
import { targeted } from './targeted.ts'
import { upgrade } from './upgrade.ts'
import { wipe } from './wipe.ts'

/** The order matters, because changing it changes every seed's schedule. */
const KINDS = {
  crash,
  wipe,
  pause,
  'disk-full': diskFull,
  cut,
  break: breakLink,
  'power-cut': powerCut,
  'mesh-down': meshDown,
  'datastore-hang': datastoreHang,
  targeted,
  'old-copy': oldCopy,
  clone,
  'datastore-loss': datastoreLoss,
  sever,
  slow,
  'clock-jump': clockJump,
  move,
  'mesh-mute': meshMute,
  'datastore-mute': datastoreMute,
  'mesh-hangs': meshHangs,
  'mesh-fails': meshFails,
  'datastore-fails': datastoreFails,
  command,
  configure,
  dies,
  'guarded-command': guardedCommand,
  forget,
  'k3s-broken': k3sBroken,
  recover,
  rotate,
  'quorum-loss': quorumLoss,
  steer,
  'steer-os': steerOs,
  upgrade,
  manifest,
  shutdown,
  'run-all': runAll,
  'steer-all': steerAll,
  'bootstrap-power-cut': bootstrapPowerCut,
  install,
  raise,
  'sealed-setting': sealedSetting,
  'stolen-key': stolenKey,
  'switch-failure': switchFailure,
  'api-stall': apiStall,
  'command-series': commandSeries,
  'delete-nodes': deleteNodes,
  'agent-off': agentOff,
  'k3s-hang': k3sHang,
}

type Kinds = typeof KINDS
type What = { [Name in keyof Kinds]: Kinds[Name] extends FaultType<infer F> ? F : never }[keyof Kinds]
export type Fault = Target & What

export const FAULTS: { readonly [Kind in What['kind']]: FaultType<Extract<What, { kind: Kind }>> } = KINDS

export const kindOf = ({ kind }: What): FaultType<What> => FAULTS[kind]

export function inject(world: World, fault: Fault, calmAt: number): void {
  const machine = world.machines[fault.machine]
  if (machine === undefined) return
  const context: FaultContext = {
    world,
    machine,
    calmAt,
    later: (ms, run) => world.at(Math.min(world.now + ms, calmAt), run),
    trace: (text) => world.trace?.machine(machine, text),
    inject: (other: Target) => inject(world, other as Fault, calmAt),
  }
  kindOf(fault).inject(context, fault)
}
