/** Finds settings in places that muster does not read, to explain why no configuration was found. */
import { findOtherProvider, otherProviderProblem } from '../../host/os/kairos/other-provider.ts'
import { type ConfigIssue, NO_LOCATION } from '../config-error.ts'
import { KNOWN_BLOCKS } from '../kairos/kairos.ts'
import { type ConfigFile, defaultFiles, readConfigFile } from '../reading/config-files.ts'
import { ConfigDocument, hasCloudConfigHeader, mentionsTopLevelKey } from '../reading/document.ts'

export function overlookedFileErrors(root: string): ConfigIssue[] {
  const { nonYaml: nonYamlFiles, cloud: cloudFiles } = defaultFiles(root)
  const misnamedFiles = nonYamlFiles.filter((file) =>
    mentionsTopLevelKey(readQuietly(file)?.text ?? '', ['muster']),
  )
  return [
    ...misnamedFiles.map((file) => ({
      ...NO_LOCATION,
      file,
      message: 'this file is ignored: its name does not end in .yaml',
      hint: 'rename the file with the extension .yaml',
    })),
    ...cloudFiles.flatMap((file) => overlookedFileError(readQuietly(file)) ?? []),
  ]
}

const readQuietly = (file: string): ConfigFile | null => readConfigFile(file, true, [])

function overlookedFileError(source: ConfigFile | null): ConfigIssue | null {
  if (source === null) return null
  if (!hasCloudConfigHeader(source.text)) {
    if (!mentionsTopLevelKey(source.text, KNOWN_BLOCKS)) return null
    const message = 'is ignored, as by Kairos: none of its first ten lines is #cloud-config'
    return {
      ...NO_LOCATION,
      file: source.file,
      line: 1,
      message,
      hint: 'add #cloud-config as the first line of the file',
    }
  }

  const document = ConfigDocument.parse(source, ['kairos', 'config_url'], [])
  return document === null ? null : (legacyTokenBlockError(document) ?? remoteConfigError(document))
}

/** Reports a token under `kairos:`, which was the name of the `p2p:` block before Kairos 2. */
export function legacyTokenBlockError(document: ConfigDocument): ConfigIssue | null {
  const block = document.block('kairos', [])
  if (typeof block !== 'object' || block === null || !('network_token' in block)) return null
  return {
    ...document.locationOf(['kairos', 'network_token']),
    message: 'this token is ignored: Kairos renamed the `kairos:` block to `p2p:`',
    hint: 'move the settings to `p2p:`',
  }
}

/** Reports a Kairos `config_url`, because the configuration at that URL reaches muster only through kairos-agent. */
export function remoteConfigError(document: ConfigDocument): ConfigIssue | null {
  const url = document.isCloudConfig ? document.block('config_url', []) : null
  if (typeof url !== 'string' || url === '') return null
  return {
    ...document.locationOf(['config_url']),
    message:
      'this key points to a remote configuration, but kairos-agent has not passed that configuration to muster',
    hint: 'start muster with `kairos-agent start`, or write muster’s settings into a file in /oem',
  }
}

/** Reports a cloud-config block that would make another Kairos provider plugin in the image form a second cluster. */
export function otherProviderError(document: ConfigDocument, root: string): ConfigIssue | null {
  if (!document.isCloudConfig) return null
  for (const key of document.topKeys()) {
    const provider = findOtherProvider(root, { [key]: document.block(key, []) })
    if (provider !== null) {
      return { ...document.locationOf([key]), ...otherProviderProblem(provider), kind: 'other-provider' }
    }
  }
  return null
}
