from informer import KubeObject, NotFollowedError, NotFoundError, Resource
from informer.controller import Condition, Context, Manager
from informer.resources import CONFIG_MAPS

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")


def theme_key(website: KubeObject) -> str:
    return f"{website.namespace}/{website['spec']['theme']}"


def watch_themes(manager: Manager) -> None:
    themes = manager.factory.informer(CONFIG_MAPS)
    websites = manager.factory.informer(WEBSITES)
    by_theme = websites.add_index("theme", lambda website: [theme_key(website)])

    async def reconcile(website: KubeObject, context: Context) -> None:
        try:
            colour = themes.lister[theme_key(website)]["data"]["colour"]
        except NotFoundError, NotFollowedError:
            missing = Condition("Ready", False, "ThemeMissing")
            await context.patch_status({"colour": None}, missing)
        else:
            ready = Condition("Ready", True, "Published")
            await context.patch_status({"colour": colour}, ready)

    def websites_using(theme: KubeObject) -> list[str]:
        return [website.key for website in by_theme[theme.key]]

    manager.controller(websites, reconcile).watches(themes, websites_using)
