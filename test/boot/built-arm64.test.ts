/** Runs `muster image build --arch arm64` on an amd64 host, and boots one machine from the resulting disk image. */
import { afterAll, expect, it, onTestFailed } from 'vitest'
import { startArm64Programs } from '../../lab/boot/arm64-programs.ts'
import { BUNDLED, buildDisk, SOURCES, writeCloudConfig } from '../../lab/boot/built-disk.ts'
import { Rack } from '../../lab/boot/rack.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { useSharedDirectory } from '../directories.ts'

const SLOW_MS = 3 * 3_600_000

let rack: Rack
const directory = useSharedDirectory('/var/tmp')
afterAll(() => rack?.[Symbol.asyncDispose]())

it(
  'an arm64 machine forms a single-node cluster after booting a disk image built with --arch arm64',
  async () => {
    await using programs = await startArm64Programs(directory)
    const builder = new RemoteOperator([...programs.inside, ...SOURCES], directory)
    const cloudConfig = await writeCloudConfig(builder, directory, { image: { virtual: true } })
    const { file, system } = await buildDisk(builder, cloudConfig, '--arch', 'arm64')

    const operator = new RemoteOperator(BUNDLED, directory)
    const hardware = { memoryMiB: 1_024, diskGiB: 12, arch: 'arm64' } as const
    rack = await Rack.of(directory, file, operator, { ...hardware, machines: 1, registryPort: null })
    onTestFailed(() => void process.stderr.write(rack.screens))
    await rack.powerOn()
    const { nodes } = await rack.ready()
    expect(nodes).toMatchObject([{ role: 'server', os: { slot: 'active', version: system.version } }])
  },
  SLOW_MS,
)
