/** Loads the cores that a simulated machine can run: the current core, and earlier releases from the Git history. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { NodeId } from '../../src/core/base/ids.ts'
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { isAlive } from '../../src/core/consensus/heartbeats.ts'
import type { Effect, Event } from '../../src/core/events.ts'
import type { HardwareIds } from '../../src/core/membership/hardware-ids.ts'
import type { SavedDowntime } from '../../src/core/membership/state.ts'
import { nextDeadline, start, step } from '../../src/core/node.ts'
import { settingsAtLevel } from '../../src/core/old-formats/settings.ts'
import { messageSchema } from '../../src/core/protocol.ts'
import { durableSchema, type NodeState } from '../../src/core/state.ts'
import { statusOf } from '../../src/core/status/report.ts'

export const RELEASES = {
  /** 0.9.0, the latest release. */
  previous: { commit: 'd6812c60f', level: 19 },
  // The older cores create clusters at lower format levels, for the tests of those levels.
  '0.7.0': { commit: '8139fdac8', level: 18 },
  '0.6.0': { commit: '30e1d875', level: 17 },
  '0.5.0': { commit: '7902c753', level: 16 },
  '0.3.0': { commit: 'ff7c959e', level: 16 },
  /** 0.2.0, at the oldest supported format level. */
  oldest: { commit: '741021ba', level: 15 },
} as const
export type Release = keyof typeof RELEASES

export const CURRENT_CORE = {
  level: MAX_FORMAT_LEVEL,
  start,
  step,
  nextDeadline,
  statusOf,
  isAlive,
  messageSchema,
  durableSchema,
}
/** An earlier core matches these types only in the parts that the simulator uses. */
export type Core = typeof CURRENT_CORE

const loaded: Partial<Record<Release, Core>> = {}

export function coreOf(release: Release | 'present'): Core {
  if (release === 'present') return CURRENT_CORE
  loaded[release] ??= load(release)
  return loaded[release]
}

/** The effects that earlier cores emit under other names. Only cores before 0.4.0 emit `silence`. */
type EarlierEffect =
  | Effect
  | { readonly kind: 'silence'; readonly silence: SavedDowntime }
  | { readonly kind: 'shun'; readonly peers: readonly NodeId[] }
  | { readonly kind: 'signs'; readonly signs: HardwareIds }

function currentEffect(effect: EarlierEffect): Effect {
  if (effect.kind === 'silence') return { kind: 'downtime', downtime: effect.silence }
  if (effect.kind === 'shun') return { kind: 'block-peers', peers: effect.peers }
  if (effect.kind === 'signs') return { kind: 'hardware-ids', hardwareIds: effect.signs }
  if ('order' in effect) return { kind: effect.kind, spec: effect.order } as Effect
  return effect
}

/** Returns the fields under which earlier cores expect an event's values. */
function earlierEventFields(event: Event): object {
  if (event.kind === 'os' && event.observed !== null) {
    return { facts: { ...event.observed, isOpen: event.observed.isInWindow } }
  }
  if ('observed' in event) return { facts: event.observed }
  if (event.kind === 'serving.result') return { order: event.spec }
  if (event.kind === 'probed') return { silent: event.unanswered }
  if (event.kind === 'apps') {
    const { degraded } = event
    return { lacking: degraded, short: degraded.state === 'known' ? degraded.value.short : null }
  }
  return {}
}

/** Lets the simulator read a member of an earlier core's state under the member's current name. */
function addAlias<T extends object>(target: T, currentName: keyof T, earlierName: string): void {
  Object.defineProperty(target, currentName, { get: () => Reflect.get(target, earlierName) })
}

/** Adds the current names of the renamed members that the simulator reads. */
function addCurrentNames(state: NodeState): void {
  addAlias(state, 'bootstrap', 'founding')
  addAlias(state.os, 'observed', 'facts')
}

function load(release: Release): Core {
  const { commit, level } = RELEASES[release]
  const root = join(import.meta.dirname, '../..')
  const directory = mkdtempSync(join(tmpdir(), 'muster-previous-'))
  try {
    const input = execFileSync('git', ['archive', `${commit}:src/core`], {
      cwd: root,
      maxBuffer: 2 ** 26,
    })
    execFileSync('tar', ['-x', '-C', directory], { input })
    writeFileSync(join(directory, 'package.json'), '{"type": "module"}')
    symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
    const modules = ['node', 'protocol', 'state', 'status/report', 'consensus/heartbeats'].map((name) =>
      createRequire(import.meta.url)(join(directory, `${name}.ts`)),
    )
    const core: Core = Object.assign({}, ...modules)
    if (release === 'previous') return { ...core, level }

    return {
      ...core,
      level,
      start: (crypto, now, given) => {
        // The release's own daemon reads the configuration in the format of its level.
        const settings = { ...given.settings, cluster: settingsAtLevel(level, given.settings.cluster) }
        const earlier = {
          ...given,
          settings,
          silence: given.downtime,
          signs: given.hardwareIds,
          knownSigns: given.storedHardwareIds,
          standIn: given.fallbackBoot,
        }
        const { state, effects } = core.start(crypto, now, earlier)
        addCurrentNames(state)
        return { state, effects: effects.map(currentEffect) }
      },
      step: (crypto, state, now, event, isBehind) => {
        const earlier = { ...event, ...earlierEventFields(event) }
        return core.step(crypto, state, now, earlier, isBehind).map(currentEffect)
      },
    }
  } finally {
    rmSync(directory, { recursive: true })
  }
}
