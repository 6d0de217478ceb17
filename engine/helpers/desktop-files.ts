/** The files that desktops and sync programs put into any folder. Concord neither reads them nor takes them for foreign data. */

const FINDER =
  /^(?:\.DS_Store|\._.*|\.localized|Icon\r|\.(?:fseventsd|Spotlight-V100|Trashes|TemporaryItems))$/
const EXPLORER = /^(?:desktop\.ini|(?:eh)?thumbs\.db|\$recycle\.bin|system volume information)$/i
/** Dropbox, Syncthing, Resilio and Nextcloud, Google Drive, iCloud, Synology. */
const SYNC = /^(?:\.dropbox.*|\.st(?:folder|ignore|versions)|\.sync.*|\.tmp\.drive\w+|\..+\.icloud|@eaDir)$/

/** Whether the Finder, Explorer or a sync program has created a file of this name, such as `.DS_Store` or `desktop.ini`. */
export const isDesktopFile = (name: string): boolean =>
  FINDER.test(name) || EXPLORER.test(name) || SYNC.test(name)
