import { execFile } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { beforeEach, describe, expect, it } from 'vitest'
import { K3S } from '../../../../src/host/distribution/k3s/binary.ts'
import {
  environmentText,
  openrcScript,
  permitPath,
  permitText,
  startPath,
  systemdCommand,
  systemdUnit,
  type UnitSettings,
} from '../../../../src/host/distribution/service/unit.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'

const run = promisify(execFile)

/** Characters that systemd or a shell treats specially. */
const SPECIAL_ARG = `--kubelet-arg=a b$c%d"e'f\\g\`h`

const root = useEmptyDirectory()
let settings: UnitSettings
/** The file in which the fake k3s records its arguments. */
let argumentsFile: string

beforeEach(() => {
  const binary = join(root, 'k3s')
  argumentsFile = join(root, 'told')
  putFile(binary, `#!/bin/sh\nprintf '%s\\n' "$@" "$MOTTO" >${argumentsFile}\n`, 0o755)
  settings = {
    binaryInfo: K3S,
    role: 'server',
    binary,
    args: ['server', '--config', '/etc/rancher/k3s/config.yaml', SPECIAL_ARG],
    environmentFile: join(root, 'environment'),
    run: join(root, 'run'),
    log: join(root, 'k3s.log'),
  }
  mkdirSync(settings.run)
  writeFileSync(settings.environmentFile, environmentText(K3S, { MOTTO: `one "token" $and \`all\`` }))
})

describe('the systemd unit of k3s', () => {
  it.each(['server', 'agent'] as const)(
    'passes `systemd-analyze verify` if the machine’s role is %s',
    { tags: ['systemd'] },
    async (role) => {
      const path = join(root, role === 'server' ? 'k3s.service' : 'k3s-agent.service')
      writeFileSync(path, systemdUnit({ ...settings, role }))
      // systemd-analyze exits with 0 despite unknown keys, so check its output.
      const { stderr } = await run('systemd-analyze', ['verify', '--man=no', path])
      expect(stderr.split('\n').filter((line) => line.includes('k3s'))).toEqual([])
    },
  )

  it('reads flags for a single start from an environment file, and never contains --cluster-init itself', () => {
    const unit = systemdUnit(settings)
    expect(unit).toContain(`until [ -e ${permitPath(settings.run)} ]`)
    expect(unit).toContain(`EnvironmentFile=-${startPath(settings.run)}`)
    expect(unit).toContain('Conflicts=k3s-agent.service')
    expect(unit).toMatch(/^ExecStart=.* "--kubelet-arg=a b\$\$c%%d\\"e'f\\\\g`h" \$MUSTER_K3S_START$/m)
    expect(unit + openrcScript(settings)).not.toContain('cluster-init')
  })

  it('takes precedence over an ExecStart in an existing override.conf drop-in', {
    tags: ['systemd'],
  }, async () => {
    const units = join(root, 'etc/systemd/system')
    mkdirSync(join(units, 'k3s.service.d'), { recursive: true })
    writeFileSync(join(units, 'k3s.service'), systemdUnit(settings))
    writeFileSync(join(units, 'k3s.service.d/override.conf'), '[Service]\nExecStart=\nExecStart=/bin/false\n')
    writeFileSync(join(units, 'k3s.service.d/zz-muster.conf'), systemdCommand(settings))
    const { stdout } = await run('systemd-analyze', [
      `--root=${root}`,
      'cat-config',
      'systemd/system/k3s.service',
    ])
    const commands = stdout.split('\n').filter((line) => line.startsWith('ExecStart='))
    expect(commands.slice(-2)).toEqual(['ExecStart=', commands[0]])
  })

  it('runs a downloaded k3s binary through /usr/bin/env, because SELinux does not let systemd execute that binary directly', () => {
    const started = (binary: string) => /^ExecStart=(\S+)/m.exec(systemdUnit({ ...settings, binary }))?.[1]
    expect(started('/var/lib/muster/k3s/bin/k3s')).toBe('/usr/bin/env')
    expect(started('/srv/muster/k3s/bin/k3s')).toBe('/usr/bin/env')
    expect(started('/usr/local/bin/k3s')).toBe('/usr/local/bin/k3s')
  })

  it('causes a warning from `systemd-analyze verify` if the test deliberately misspells a key', {
    tags: ['systemd'],
  }, async () => {
    const path = join(root, 'k3s.service')
    writeFileSync(path, systemdUnit(settings).replace('KillMode=process', 'KillMood=process'))
    const { stderr } = await run('systemd-analyze', ['verify', '--man=no', path])
    expect(stderr).toContain('KillMood')
  })
})

describe('the OpenRC script of k3s', () => {
  /** Sources the script and then runs the given commands, as openrc-run does. */
  const asOpenrc = (then: string): Promise<unknown> => {
    const script = putFile(join(root, 'k3s.initd'), openrcScript(settings))
    return run('/bin/sh', ['-e', '-c', `need() { :; }; use() { :; }; want() { :; }; . ${script}; ${then}`])
  }

  it('passes the configured arguments to k3s verbatim, followed by one-time flags such as --cluster-init', async () => {
    writeFileSync(startPath(settings.run), 'MUSTER_K3S_START="--cluster-init"\n')
    writeFileSync(permitPath(settings.run), '')
    await asOpenrc('depend; start_pre; eval "$command $command_args"')
    expect(readFileSync(argumentsFile, 'utf8').split('\n')).toEqual([
      ...settings.args,
      '--cluster-init',
      `one "token" $and \`all\``,
      '',
    ])
  })

  it('withdraws its permit instead of restarting a binary that has been replaced', async () => {
    const { run: runDirectory, binary } = settings
    writeFileSync(permitPath(runDirectory), permitText(runDirectory, statSync(binary, { bigint: true })))
    const restart = () => asOpenrc('eval "$command $command_args"')
    await restart()

    writeFileSync(binary, `#!/bin/sh\n: >${root}/replacement-ran\n`)
    await expect(restart()).rejects.toThrow()
    expect([argumentsFile, permitPath(runDirectory), `${root}/replacement-ran`].filter(existsSync)).toEqual([
      argumentsFile,
    ])
  })

  it('waits for muster to create the file "may-run" before starting k3s', async () => {
    // The permit file appears at the second `sleep`.
    const waits = `n=0; sleep() { n=$((n+1)); [ $n -lt 2 ] || : >${permitPath(settings.run)}; }`
    await asOpenrc(`${waits}; MUSTER_K3S_START=; start_pre; echo $n >${root}/waited`)
    expect(readFileSync(join(root, 'waited'), 'utf8')).toBe('2\n')
    expect(existsSync(argumentsFile)).toBe(false)
  })
})
