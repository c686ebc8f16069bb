/** The file in which muster's Kairos provider passes the current boot's cloud-config to the daemon. */
export const KAIROS_CLOUD_CONFIG = 'run/muster.told/cloud-config.yaml'

/** The last cloud-config downloaded from `config_url`, cached on the persistent partition. */
export const LAST_CLOUD_CONFIG = 'usr/local/muster.told.yaml'

/** The directories that contain cloud-config files, in the order in which Kairos merges them. */
export const CLOUD_DIRECTORIES: readonly string[] = ['oem', 'usr/local/cloud-config']
