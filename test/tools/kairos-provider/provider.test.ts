import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { beforeEach, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { readConfig } from '../../../src/config.ts'
import { encodeToken, parseToken, pinToken } from '../../../src/core/base/token.ts'
import {
  answerEvent,
  type PluginResponse,
  type ProviderMachine,
} from '../../../src/tools/kairos-provider/provider.ts'
import { muster, TOKEN } from '../../config/config-files.ts'
import { putFile, useEmptyDirectory } from '../../directories.ts'

const WITH_TOKEN = '#cloud-config\np2p:\n  network_token: secret-token\n'
const root = useEmptyDirectory()
let ran: string[]
let exitCode: number

beforeEach(() => {
  ran = []
  exitCode = 0
})

const machine = (): ProviderMachine => ({
  root,
  musterPath: '/usr/bin/muster',
  version: '1.2.3',
  run: async (program, args) => {
    ran.push([program, ...args].join(' '))
    return exitCode
  },
})
const make = (path: string, text = ''): string => putFile(join(root, path), text)
/** Calls the provider as go-pluggable does. */
const sendEvent = (name: string, data: unknown = null): Promise<PluginResponse> =>
  answerEvent(
    name,
    JSON.stringify({ name, data: data === null ? '' : JSON.stringify(data), file: '' }),
    machine(),
  )
const bootstrap = (config: string): Promise<PluginResponse> =>
  sendEvent('agent.bootstrap', { api: 'http://127.0.0.1:8080', config, logfile: '/tmp/log' })

describe('at boot, muster’s Kairos provider plugin', () => {
  it.each([
    ['p2p.network_token', WITH_TOKEN],
    ['muster.token', 'muster: {token: muster1abc}'],
    ['muster.token_file', 'muster: {token_file: /oem/token}'],
  ])('starts muster’s systemd unit if the cloud-config sets %s', async (_, config) => {
    make('run/systemd/system/x')
    make('usr/lib/systemd/system/muster.service')
    expect(await bootstrap(config)).toMatchObject({ state: 'success', error: '' })
    expect(ran).toEqual(['systemctl start --no-block muster.service'])
    expect(existsSync(join(root, 'run/systemd/system/muster.service'))).toBe(false)
  })

  it('creates a runtime systemd unit if the image has none', async () => {
    make('run/systemd/system/x')
    expect(await bootstrap(WITH_TOKEN)).toMatchObject({ state: 'success' })
    expect(ran).toEqual(['systemctl daemon-reload', 'systemctl start --no-block muster.service'])
    const unit = readFileSync(join(root, 'run/systemd/system/muster.service'), 'utf8')
    expect(unit).toContain('ExecStart=/usr/bin/muster up')
    expect(unit).toContain('ConditionPathExists=!/run/cos/live_mode')
    // Kairos binds /etc/systemd to the persistent partition, so files there would outlive the image.
    expect(existsSync(join(root, 'etc'))).toBe(false)
  })

  it('overrides ExecStart of muster’s systemd unit if the unit names a missing binary in /usr/local', async () => {
    make('run/systemd/system/x')
    make('usr/lib/systemd/system/muster.service', '[Service]\nExecStart=/usr/local/bin/muster up\n')
    const dropIn = join(root, 'run/systemd/system/muster.service.d/program.conf')
    expect(await bootstrap(WITH_TOKEN)).toMatchObject({ state: 'success', error: '' })
    expect(readFileSync(dropIn, 'utf8')).toBe('[Service]\nExecStart=\nExecStart=/usr/bin/muster up\n')
    expect(ran).toEqual(['systemctl daemon-reload', 'systemctl start --no-block muster.service'])
    rmSync(dropIn)
    make('usr/local/bin/muster')
    await bootstrap(WITH_TOKEN)
    expect(existsSync(dropIn)).toBe(false)
  })

  it('creates no service override if the image has /usr/bin/muster and the standard systemd unit or OpenRC script', async () => {
    make('usr/bin/muster')
    make('run/systemd/system/x')
    make('usr/lib/systemd/system/muster.service', readFileSync('config/muster.service', 'utf8'))
    await bootstrap(WITH_TOKEN)
    expect(ran).toEqual(['systemctl start --no-block muster.service'])
    rmSync(join(root, 'run/systemd'), { recursive: true })
    make('run/openrc/softlevel')
    make('usr/share/muster/muster.initd', readFileSync('config/muster.initd', 'utf8'))
    await bootstrap(WITH_TOKEN)
    expect(existsSync(join(root, 'etc/conf.d'))).toBe(false)
  })

  it('installs muster’s OpenRC script if /etc/init.d lacks it, and starts the service', async () => {
    make('run/openrc/softlevel')
    expect((await bootstrap(WITH_TOKEN)).error).toMatch(/etc\/init\.d\/muster/)
    make('usr/share/muster/muster.initd', readFileSync('config/muster.initd', 'utf8'))
    expect(await bootstrap(WITH_TOKEN)).toMatchObject({ state: 'success', error: '' })
    expect(ran).toEqual(['rc-service muster start'])
    expect(readFileSync(join(root, 'etc/conf.d/muster'), 'utf8')).toBe('MUSTER_COMMAND=/usr/bin/muster\n')
    expect(readFileSync(join(root, 'etc/init.d/muster'), 'utf8')).toMatch(/^#!\/sbin\/openrc-run/)
  })

  it('refreshes muster’s OpenRC script after an image update, but keeps a user’s own script', async () => {
    make('run/openrc/softlevel')
    const service = readFileSync('config/muster.initd', 'utf8')
    const installedScript = (): string => readFileSync(join(root, 'etc/init.d/muster'), 'utf8')
    make('usr/share/muster/muster.initd', service)
    make('etc/init.d/muster', service.replace('respawn_delay=2', 'respawn_delay=60'))
    await bootstrap(WITH_TOKEN)
    expect(installedScript()).toContain(service)
    expect(readFileSync(join(root, 'etc/init.d/muster.before-muster'), 'utf8')).toContain('respawn_delay=60')
    const own = '#!/sbin/openrc-run\ncommand="/usr/bin/muster"\n'
    make('etc/init.d/muster', own)
    await bootstrap(WITH_TOKEN)
    expect(installedScript()).toBe(own)
  })

  it.each([
    ['p2p.network_token', WITH_TOKEN],
    ['k3s.enabled', 'muster: {token: muster1abc}\nk3s: {enabled: true}\n'],
  ])(
    'does not start muster if Kairos’ own provider is installed and the cloud-config sets %s',
    async (_, config) => {
      make('run/systemd/system/x')
      make('system/providers/agent-provider-kairos')
      const { error } = await bootstrap(config)
      expect(error).toMatch(/\/system\/providers\/agent-provider-kairos.*use a \*core\* image/)
      expect(ran).toEqual([])
      expect(await bootstrap('muster: {token: muster1abc}\n')).toMatchObject({ state: 'success', error: '' })
    },
  )

  it('treats `k3s.enabled` as a configuration error if Kairos’ own provider plugin is also installed', () => {
    const read = () => readConfig({ files: [], env: {}, flags: {}, root })
    make('system/providers/agent-provider-kairos')
    make('oem/90_custom.yaml', `#cloud-config\n${muster()}`)
    expect(read().settings.expect).toBe(3)
    make('oem/91_k3s.yaml', '#cloud-config\nk3s:\n  enabled: true\n')
    expect(read).toThrow(/agent-provider-kairos.*use a \*core\* image/s)
  })

  it('rejects `k3s.enabled` on a new machine with a pinned token if Kairos’ own provider plugin is also installed', () => {
    const pinned = encodeToken(pinToken(parseToken(TOKEN), 'ab'.repeat(32)))
    make('system/providers/agent-provider-kairos')
    make('oem/90_custom.yaml', `#cloud-config\nmuster: {token: ${pinned}}\nk3s: {enabled: true}\n`)
    const { newMachineErrors: newcomerErrors } = readConfig({
      files: [],
      env: {},
      flags: {},
      root,
      mayBeMember: true,
    })
    expect(newcomerErrors).toMatchObject([
      { key: 'k3s', message: expect.stringContaining('agent-provider-kairos') },
    ])
  })

  it('returns an error if the RKE2 provider is also installed and the cloud-config has a `cluster:` block', async () => {
    make('run/systemd/system/x')
    make('usr/bin/agent-provider-rke2')
    make('usr/bin/agent-provider-muster')
    expect((await bootstrap(`${WITH_TOKEN}cluster: {role: init}\n`)).error).toContain(
      '/usr/bin/agent-provider-rke2',
    )
    expect(await bootstrap(WITH_TOKEN)).toMatchObject({ state: 'success', error: '' })
  })

  it('saves the cloud-config that Kairos fetched from `config_url` where the muster daemon can read it', async () => {
    make('run/systemd/system/x')
    const fetched = `config_url: https://files.example.org/x\n${muster()}`
    make('oem/90_custom.yaml', '#cloud-config\nconfig_url: https://files.example.org/x\n')
    expect(await bootstrap(`#cloud-config\n\n${fetched}`)).toMatchObject({ state: 'success' })
    const { settings, warnings } = readConfig({ files: [], env: {}, flags: {}, root })
    expect(settings.expect).toBe(3)
    expect(warnings).toEqual([])
  })

  it('resolves a relative token_file path against the folder of the cloud-config file that sets it', async () => {
    make('run/systemd/system/x')
    const text = '#cloud-config\nconfig_url: https://files.example.org/x\nmuster: {token_file: token}\n'
    make('oem/90_custom.yaml', text)
    make('oem/token', TOKEN)
    expect(await bootstrap(text)).toMatchObject({ state: 'success' })
    expect(readConfig({ files: [], env: {}, flags: {}, root }).settings.expect).toBe(3)
  })

  it.each([
    ['is empty', ''],
    ['has neither a `p2p:` nor a `muster:` block', '#cloud-config\nusers: []\n'],
    ['has a `p2p:` block without a token', 'p2p: {network_id: x}\n'],
    ['has an empty p2p.network_token', 'p2p: {network_token: ""}\n'],
    ['has a `muster:` block without a token', 'muster: {expect: 3}\n'],
  ])('does not start muster if the cloud-config %s', async (_, config) => {
    expect(await bootstrap(config)).toMatchObject({ state: '', error: '' })
    expect(ran).toEqual([])
  })

  it.each(['k3s', 'k3s-agent', 'k0s', 'k0s-worker'])(
    'fails with a hint if %s is enabled without a token',
    async (name) => {
      const { error } = await bootstrap(`${name}: {enabled: true}\n`)
      expect(error).toContain(`\`${name}:\` is enabled`)
      expect(error).toContain('muster token new --expect 1')
      expect(ran).toEqual([])
      expect(await bootstrap(`${name}: {enabled: false}\n`)).toMatchObject({ state: '', error: '' })
      make('system/providers/agent-provider-kairos')
      expect(await bootstrap(`${name}: {enabled: true}\n`)).toMatchObject({ state: '', error: '' })
    },
  )

  it.each(['live_mode', 'uki_install_mode', 'autoreset_mode'])(
    'does not start muster if the boot mode marker /run/cos/%s exists',
    async (mode) => {
      make(`run/cos/${mode}`)
      expect(await bootstrap(WITH_TOKEN)).toMatchObject({ state: '', error: '' })
      expect(ran).toEqual([])
    },
  )

  it('relies on a boot stage in the Kairos image to start muster in the recovery system under systemd', () => {
    const dockerfile = readFileSync('config/kairos/Dockerfile', 'utf8').replaceAll('\\\n', '')
    const command = /^RUN (.*91_muster\.yaml)$/m.exec(dockerfile)?.[1] ?? ''
    execFileSync('sh', ['-c', command.replaceAll('/system/', `${root}/system/`)])
    expect(parse(readFileSync(join(root, 'system/oem/91_muster.yaml'), 'utf8'))).toEqual({
      stages: {
        boot: [
          {
            if: '[ -e /run/cos/recovery_mode ]',
            only_service_manager: 'systemd',
            commands: ['systemctl start --no-block muster'],
          },
        ],
      },
    })
  })

  it('starts muster in the recovery system under OpenRC', async () => {
    make('run/cos/recovery_mode')
    make('run/openrc/softlevel')
    make('usr/share/muster/muster.initd', readFileSync('config/muster.initd', 'utf8'))
    expect(await bootstrap(WITH_TOKEN)).toMatchObject({ state: 'success', error: '' })
    expect(ran).toEqual(['rc-service muster start'])
  })

  it('returns an error if systemctl fails or the cloud-config is invalid YAML, so that the Kairos agent retries', async () => {
    make('run/systemd/system/x')
    exitCode = 5
    expect((await bootstrap(WITH_TOKEN)).error).toMatch(/systemctl daemon-reload exited with code 5/)
    expect((await bootstrap('p2p: [unclosed')).error).toMatch(/^muster: agent\.bootstrap/)
  })

  it('reads a large event payload from the file that the event names', async () => {
    make('run/systemd/system/x')
    make('data.json', JSON.stringify({ config: `${WITH_TOKEN}# ${'x'.repeat(10_000)}` }))
    const text = JSON.stringify({ name: 'agent.bootstrap', data: '', file: join(root, 'data.json') })
    expect(await answerEvent('agent.bootstrap', text, machine())).toMatchObject({ state: 'success' })
  })
})

it('muster’s Kairos provider answers the event agent.install.challenge with the network token, and the event agent.install with an error', async () => {
  expect((await sendEvent('agent.install.challenge', { config: WITH_TOKEN })).data).toBe('secret-token')
  expect((await sendEvent('agent.install', { token: 'x', config: '' })).error).toMatch(/does not pair/)
})

it('muster’s Kairos provider answers the build event init.provider.install with "success" for the provider muster, and with "non-applicable" for k3s', async () => {
  expect((await sendEvent('init.provider.install', { provider: 'k3s' })).state).toBe('non-applicable')
  expect((await sendEvent('init.provider.install', { provider: 'muster' })).state).toBe('success')
  // Kairos uses the last provider's response, which should describe the image's k3s, so muster returns no data.
  expect(await sendEvent('init.provider.info')).toMatchObject({ state: 'non-applicable', data: '' })
})

it('the Kairos provider returns an empty response for Kairos events that it does not handle, and a well-formed response for any input', async () => {
  const empty = { state: '', data: '', error: '', log: '' }
  for (const event of [
    'agent.boot',
    'agent.recovery',
    'agent.reset.before',
    'agent.available_releases',
    'x',
  ]) {
    expect(await sendEvent(event, { config: WITH_TOKEN })).toEqual(empty)
  }
  await fc.assert(
    fc.property(
      fc.string(),
      fc.constantFrom('agent.bootstrap', 'init.provider.install'),
      async (text, event) => {
        const answer = await answerEvent(event, text, machine())
        expect(Object.keys(answer).sort()).toEqual(['data', 'error', 'log', 'state'])
      },
    ),
  )
  expect(ran).toEqual([])
})
