/** Puts the real checks of a departure behind the fake daemon's API. The plan accepts every command, and nothing is drained. */
import { Readable } from 'node:stream'
import { onTestFinished } from 'vitest'
import type { NodeId } from '../../../src/core/base/ids.ts'
import { acceptedAnswer, type Command } from '../../../src/core/plan/commands.ts'
import type { DepartureOptions } from '../../../src/host/api/request-schemas.ts'
import { Departures } from '../../../src/host/daemon/departures.ts'
import type { Feature } from '../../../src/host/daemon/feature.ts'
import type { DataRequest } from '../../../src/host/departure/data-call.ts'
import { DataSaver } from '../../../src/host/departure/data-saver.ts'
import type { QueryPeer } from '../../../src/host/net/rpc/peers.ts'
import type { CoreDriver } from '../../../src/host/state/core-driver.ts'
import type { useDaemon } from '../../cli/daemon.ts'

type FakeDaemon = ReturnType<ReturnType<typeof useDaemon>>['daemon']

export function guardDepartures(daemon: FakeDaemon, features: readonly Feature[]) {
  const self = daemon.current.self.id as NodeId
  /** The commands that have passed the checks, with `reset` for `muster reset`. */
  const executed: (Command | 'reset')[] = []
  const execute = async (command: Command | 'reset') => {
    executed.push(command)
    return acceptedAnswer('done')
  }

  const targetsOf = (command: Command) => {
    const target = command.verb === 'replace' ? command.old : 'node' in command && command.node
    return daemon.current.nodes.filter(({ id, name }) => id === target || name === target)
  }
  const plan = { act: null as object | null, settings: { k3s: null } }
  const driver = {
    status: () => daemon.current,
    plan: () => ({ ...plan, members: daemon.current.nodes }),
    targetsOf: (command: Command) => targetsOf(command).map(({ id }) => id),
    previewDeparture: ({ command }: { command: Command }) => ({
      machines: targetsOf(command),
      busyAnswer: null,
    }),
    mayDrainForReset: () => false,
    command: execute,
  } as unknown as { -readonly [Key in keyof CoreDriver]: CoreDriver[Key] }

  const saver = new DataSaver({ driver, owners: features })
  onTestFinished(() => saver.stop())
  /** The machines that were asked about the data, and those that do not answer. */
  const calls = { asked: [] as (string | null)[], failing: [] as (string | null)[] }
  const ask: QueryPeer = async (node, _call, request) => {
    calls.asked.push(node)
    if (calls.failing.includes(node)) throw new Error('no answer')
    return Readable.from([await saver.handleRequest(request as DataRequest, self)])
  }

  const departures = new Departures(features, self, driver, ask)
  daemon.order = (command, issuer) => departures.submitCommand(command, issuer)
  daemon.checkDeparture = (request) => departures.check(request)
  Object.assign(daemon, {
    reset: (options: DepartureOptions) => departures.reset(options, () => execute('reset')),
  })
  return { executed, departures, saver, driver, plan, calls }
}
