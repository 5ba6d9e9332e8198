// The light, dark or system theme. The choice is stored in localStorage.

export const THEMES = ["auto", "light", "dark"];

export class Theme {
  #key;

  /** `key`: the localStorage key. A stored choice is applied immediately. */
  constructor(key) {
    this.#key = key;
    document.documentElement.dataset.theme = this.chosen;
  }

  get chosen() {
    const stored = localStorage.getItem(this.#key);
    return THEMES.includes(stored) ? stored : "auto";
  }

  choose(theme) {
    localStorage.setItem(this.#key, theme);
    document.documentElement.dataset.theme = theme;
  }

  next() {
    this.choose(THEMES[(THEMES.indexOf(this.chosen) + 1) % THEMES.length]);
  }
}
