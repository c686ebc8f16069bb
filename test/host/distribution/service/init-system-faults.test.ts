/** Tests the k3s service while `systemctl` or `rc-service`, which are shell scripts here, fail. */
import { existsSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { SEARCH_PATH } from '../../../../src/host/distribution/kubernetes/paths.ts'
import { createService } from '../../../../src/host/distribution/service/create-service.ts'
import type { Launch, Service, ServiceManager } from '../../../../src/host/distribution/service/service.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { afterTimeout, HANGS, linesOf, problem, putScript, stubPath } from '../faults.ts'
import { pathsIn } from '../k3s/fixtures.ts'

const root = useEmptyDirectory()
const paths = pathsIn(root)
const LAUNCH: Launch = {
  role: 'server',
  binary: '/bin/sh',
  args: ['server'],
  oneTimeArgs: [],
  environment: {},
}
const FAILED = 'k3s.service-manager'

const serviceOf = (manager: ServiceManager): Service =>
  createService(manager, paths, root, {
    onExit: () => undefined,
    log: () => undefined,
    exitProblem: () => null,
  })

const tool = (name: string, script: string): string =>
  putScript(join(root, 'bin', name), `echo "$*" >>${root}/calls\n${script}`)
const calls = (): string[] => linesOf(join(root, 'calls'))

beforeEach(() => {
  for (const name of ['systemctl', 'journalctl', 'rc-service', 'rc-update']) tool(name, '')
  stubPath(`${root}/bin:${SEARCH_PATH}`)
})

describe('under systemd', () => {
  const unit = join(root, 'etc/systemd/system/k3s.service')
  const RUNNING = `[ "$1" = show ] && printf 'ActiveState=active\\nMainPID=42\\n'`
  const failing = (action: string, message: string): string =>
    tool('systemctl', `[ "$1" = ${action} ] && echo '${message}' >&2 && exit 1; ${RUNNING}; exit 0`)
  let service: Service

  beforeEach(async () => {
    tool('systemctl', `${RUNNING}; exit 0`)
    service = serviceOf('systemd')
    await service.start(LAUNCH)
  })

  it('k3s does not count as exited if systemd cannot be asked', async () => {
    failing('show', 'Connection timed out')
    await expect(service.checkExit(0)).rejects.toMatchObject(problem(FAILED, 'Connection timed out'))
    expect(service.isRunning).toBe(true)
  })

  it.each(['show', 'stop'])(
    'k3s does not count as stopped and keeps its unit if `systemctl %s` fails',
    async (action) => {
      failing(action, 'Connection timed out')
      await expect(service.end('its data is moved aside')).rejects.toMatchObject(problem(FAILED, action))
      expect([service.isRunning, existsSync(unit)]).toEqual([true, true])
    },
  )

  it.each(['stop', 'disable'])(
    'k3s counts as stopped if `systemctl %s` does not know the unit',
    async (action) => {
      failing(action, 'Unit k3s.service not loaded.')
      await service.end('it should not run here')
      expect([service.isRunning, existsSync(unit)]).toEqual([false, false])
    },
  )

  it('a `systemctl` that hangs is stopped and reported', async () => {
    const systemctl = tool('systemctl', HANGS)
    const enabled = afterTimeout(systemctl, 120_000, () => service.enable(LAUNCH))
    await expect(enabled).rejects.toMatchObject(problem(FAILED, 'timed out'))
  })

  it('an exit of k3s is noticed although the journal cannot be read', async () => {
    tool('systemctl', 'echo ActiveState=failed')
    tool('journalctl', 'exit 1')
    expect([await service.checkExit(0), service.isRunning]).toEqual([true, false])
  })
})

describe('under OpenRC', () => {
  const script = join(root, 'etc/init.d/k3s')

  it('k3s does not count as stopped and keeps its script if `rc-service` hangs', async () => {
    const service = serviceOf('openrc')
    await service.start(LAUNCH)
    const rcService = tool('rc-service', `[ -e "$0.hangs" ] && exit 1; ${HANGS}`)
    const ended = afterTimeout(rcService, 120_000, () => service.end('its data is moved aside'))
    await expect(ended).rejects.toMatchObject(problem(FAILED, 'timed out'))
    expect([service.isRunning, existsSync(script)]).toEqual([true, true])
  })

  it('a failed start is reported with OpenRC’s message', async () => {
    tool('rc-service', '[ "$2" = start ] && echo cannot start net >&2; exit 1')
    await expect(serviceOf('openrc').start(LAUNCH)).rejects.toMatchObject(problem(FAILED, 'cannot start net'))
  })

  it('a service that has been waiting since the boot is not started a second time', async () => {
    tool('rc-service', 'exit 8')
    await serviceOf('openrc').start(LAUNCH)
    expect([calls().includes('k3s start'), existsSync(join(paths.run, 'may-run'))]).toEqual([false, true])
  })

  it('a service that was never enabled can be removed', async () => {
    const service = serviceOf('openrc')
    await service.start(LAUNCH)
    tool('rc-update', 'exit 1')
    await service.end('it should not run here')
    expect([calls().includes('k3s stop'), existsSync(script)]).toEqual([true, false])
  })
})

describe('without a service manager', () => {
  it('a binary that has vanished is reported as unusable', async () => {
    putFile(paths.log, '')
    const started = serviceOf('own').start({ ...LAUNCH, binary: join(root, 'gone') })
    await expect(started).rejects.toMatchObject(problem('k3s.unusable-binary', 'ENOENT'))
  })

  it('a log file that cannot be opened is not blamed on the binary, and a later start succeeds', async () => {
    const service = serviceOf('own')
    const launch = { ...LAUNCH, binary: tool('k3s', 'exec sleep 600'), environment: { PATH: SEARCH_PATH } }
    putFile(join(paths.log, 'in-the-way'), '')
    await expect(service.start(launch)).rejects.toMatchObject({ code: 'EISDIR' })

    rmSync(paths.log, { recursive: true })
    await service.start(launch)
    expect(service.isRunning).toBe(true)
    await service.end('the test ends')
  })
})
